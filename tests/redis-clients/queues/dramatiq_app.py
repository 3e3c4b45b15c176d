"""Dramatiq, with its Redis broker and its Redis store of results."""

import dramatiq
from application import URL, perform, produce
from dramatiq.brokers.redis import MAINTENANCE_SCALE, RedisBroker
from dramatiq.results import ResultFailure, Results
from dramatiq.results.backends import RedisBackend

broker = RedisBroker(url=URL, heartbeat_timeout=5000, maintenance_chance=MAINTENANCE_SCALE)
# By default redis-py gives up on a blocking command after 5 s.
backend = RedisBackend(url=f"{URL}?socket_timeout=60")
broker.add_middleware(Results(backend=backend, store_results=True))
dramatiq.set_broker(broker)
task = dramatiq.actor(perform, max_retries=1, min_backoff=500, max_backoff=1000)


def enqueue(name, delay):
    return task.send_with_options(args=(name,), delay=delay * 1000 or None).message_id


def outcome(task_id):
    try:
        return task.message().copy(message_id=task_id).get_result(block=True, timeout=50_000)
    except ResultFailure:
        return "failed"


if __name__ == "__main__":
    produce(enqueue=enqueue, outcome=outcome)
