"""A lock with a fencing token.

with lock(client, "strong.app", "backup") as held:
    while not held.lease.lost and ...:
        ...  # pass held.token to whatever you write to
    held.write({"last-backup": "monday"})
"""

import math
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass

from .client import Client, MeridianError, check_bucket, encode, key_target
from .lease import Lease, claim


@dataclass
class Lock:
    """A lock that is held. Each later holder has a higher `token`.

    A paused program can act after it has lost the lock. So whatever it writes to must refuse a
    token below the highest that it has seen.
    """

    client: Client
    bucket: str
    key: str
    lease: Lease
    token: int

    def write(self, values: Mapping[str, object]) -> None:
        """Puts keys of the lock's bucket if the lock is still held, or fails with `lock_lost`."""
        fence = {"bucket": self.bucket, "key": self.key, "get": True, "if_match": self.token}
        puts = [{"bucket": self.bucket, "key": key, "put": value} for key, value in values.items()]
        try:
            self.client.request(
                "POST", "/v1/batch", encode({"atomic": True, "ops": [fence, *puts]})
            )
        except MeridianError as error:
            if error.code == "condition_failed":
                raise MeridianError("lock_lost", f"{self.key!r} is no longer held") from error
            raise


@contextmanager
def lock(
    client: Client,
    bucket: str,
    key: str,
    *,
    value: object = "",
    ttl: float = 15,
    wait: float = math.inf,
    stop: threading.Event | None = None,
) -> Iterator[Lock]:
    """Holds a lock. It outlasts a program that has died by `ttl` seconds.

    Fails with `lock_held` if another holds it for all of `wait`, or until `stop` is set. Fails with
    `lock_lost` at the end of the block if the lease was lost meanwhile.
    """
    check_bucket(bucket, strong=True)
    body = encode(value)

    def put(lease: Lease, seconds: float) -> int | None:
        target = key_target(bucket, key, lease=lease.id)
        try:
            answer = client.request(
                "PUT", target, body, headers={"If-None-Match": "*"}, wait=seconds
            )
        except MeridianError as error:
            if error.code == "condition_failed":
                return None
            raise
        return answer.revision()

    claimed = claim(client, ttl, wait, put, stop)
    if claimed is None:
        raise MeridianError("lock_held", f"another holds {key!r}")
    lease, token = claimed
    try:
        yield Lock(client, bucket, key, lease, token)
        if lease.lost:
            raise MeridianError("lock_lost", f"the lease of {key!r} was lost", "unknown")
    finally:
        lease.end()
