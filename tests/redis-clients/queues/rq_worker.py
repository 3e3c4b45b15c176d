"""An RQ worker that outlasts an outage. See ../jobs.rs."""

from application import URL
from redis import Redis
from redis.backoff import ConstantBackoff
from redis.retry import Retry
from rq import SimpleWorker

# RQ connects again only while it waits for a task. At any other moment `rq worker` exits when its
# connection breaks, also on a real Redis. So redis-py has to repeat the commands.
connection = Redis.from_url(URL, retry=Retry(ConstantBackoff(1), retries=60))
SimpleWorker(["default"], connection=connection).work(logging_level="WARNING")
