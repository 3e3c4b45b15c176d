"""Celery, with Redis as its broker and as its store of results."""

import os

from application import URL, perform, produce
from celery import Celery

app = Celery(broker=URL, backend=URL)
app.conf.task_default_queue = os.environ.get("QUEUE", "celery")
app.conf.task_acks_late = True
app.conf.broker_transport_options = {
    "visibility_timeout": 5,
    "unacked_restore_interval": 1,
    "unacked_restore_throttle": 1,
}


@app.task(name="task", autoretry_for=[RuntimeError], max_retries=1, default_retry_delay=1)
def task(name):
    return perform(name)


def enqueue(name, delay):
    return task.apply_async([name], countdown=delay or None).id


def outcome(task_id):
    result = app.AsyncResult(task_id)
    value = result.get(propagate=False)
    return value if result.successful() else "failed"


if __name__ == "__main__":
    produce(enqueue=enqueue, outcome=outcome)
