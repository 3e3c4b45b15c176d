"""RQ. The worker imports only the task."""

import time
from datetime import timedelta

from application import URL, perform, produce
from redis import Redis
from rq import Queue, Retry

queue = Queue(connection=Redis.from_url(URL, socket_timeout=60))


def enqueue(name, delay):
    if delay:
        return queue.enqueue_in(timedelta(seconds=delay), perform, name).id
    # An interval needs the scheduler, and the lock of a killed scheduler lasts a minute.
    retry = Retry(max=1, interval=0 if name == "stuck" else 1)
    return queue.enqueue(perform, name, retry=retry).id


def outcome(task_id):
    job = queue.fetch_job(task_id)
    # This blocks until the first attempt has ended.
    job.latest_result(timeout=50)
    while job.get_status() not in ("finished", "failed"):
        time.sleep(0.01)
    if job.id in queue.failed_job_registry:
        return "failed"
    return job.return_value(refresh=True)


def expire_heartbeats():
    """Runs the workers' maintenance as it would run later. A heartbeat lasts at least a minute."""
    queue.started_job_registry.cleanup(time.time() + 600)


def requeue_abandoned():
    """Enqueues the tasks that workers took and did not finish. RQ retries them after minutes."""
    taken = queue.intermediate_queue.get_job_ids() + queue.started_job_registry.get_job_ids()
    waiting = queue.scheduled_job_registry.get_job_ids() + queue.failed_job_registry.get_job_ids()
    return len([queue.enqueue_job(queue.fetch_job(task)) for task in {*taken, *waiting}])


produce(
    enqueue=enqueue,
    outcome=outcome,
    expire_heartbeats=expire_heartbeats,
    requeue_abandoned=requeue_abandoned,
)
