"""arq. A lost task runs again 10 s after its time limit."""

import asyncio

from application import URL, perform, produce
from arq import Retry, create_pool
from arq.connections import RedisSettings
from arq.jobs import Job
from arq.worker import JobExecutionFailed


async def task(_context, name):
    try:
        return perform(name)
    except RuntimeError as error:
        raise Retry(defer=1) from error


class Worker:
    redis_settings = RedisSettings.from_dsn(URL)
    functions = (task,)
    job_timeout = 2
    max_jobs = 1
    max_tries = 2
    poll_delay = 0.02


def enqueue(name, delay):
    return run(pool.enqueue_job("task", name, _defer_by=delay)).job_id


def outcome(task_id):
    try:
        return run(Job(task_id, pool).result(poll_delay=0.02))
    except JobExecutionFailed:
        return "failed"


if __name__ == "__main__":
    run = asyncio.new_event_loop().run_until_complete
    pool = run(create_pool(Worker.redis_settings))
    produce(enqueue=enqueue, outcome=outcome)
