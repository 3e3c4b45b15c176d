"""A lock with a fencing token.

with lock(client, "strong.app", "backup") as held:
    while not held.lease.lost and ...:
        ...  # pass held.token to whatever you write to
    held.write({"last-backup": "monday"})
"""

import math
import threading
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass

from .client import (
    BaseClient,
    Client,
    MeridianError,
    base64url,
    check_bucket,
    encode,
    finish,
    key_target,
)
from .lease import AnyLease, BaseLease, Lease, acquire


@dataclass
class Lock:
    """A lock that is held. Each later holder has a higher `token`.

    A paused program can act after it has lost the lock. So whatever it writes to must refuse a
    token below the highest that it has seen.
    """

    client: Client
    bucket: str
    key: str | bytes
    lease: Lease
    token: int

    def write(self, values: Mapping[str, object]) -> None:
        """Puts keys of the lock's bucket if the lock is still held, or fails with `lock_lost`."""
        finish(write_fenced(self.client, self.bucket, self.key, self.token, values))


@contextmanager
def lock(
    client: Client,
    bucket: str,
    key: str | bytes,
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

    async def grant() -> Lease:
        return Lease(client, ttl)

    lease, token = finish(take(client, bucket, key, value, grant, wait, stop))
    try:
        yield Lock(client, bucket, key, lease, token)
        check_kept(lease, key)
    finally:
        lease.end()


async def take(
    client: BaseClient,
    bucket: str,
    key: str | bytes,
    value: object,
    grant: Callable[[], Awaitable[AnyLease]],
    wait: float,
    stop: threading.Event | None = None,
) -> tuple[AnyLease, int]:
    """Waits for a lock. Returns its lease and its fencing token."""
    target = key_target(check_bucket(bucket, strong=True), key)
    body = encode(value)
    absent = {"If-None-Match": "*"}

    async def put(lease: AnyLease, seconds: float) -> int | None:
        try:
            leased = f"{target}&lease={lease.id}"
            return (await client.call("PUT", leased, body, headers=absent, wait=seconds)).revision()
        except MeridianError as error:
            if error.code == "condition_failed":
                return None
            raise

    claimed = await acquire(client, grant, wait, put, stop)
    if claimed is None:
        raise MeridianError("lock_held", f"another holds {key!r}")
    return claimed


def check_kept(lease: BaseLease, key: str | bytes) -> None:
    """Fails with `lock_lost` if the lease of a lock was lost."""
    if lease.lost:
        raise MeridianError("lock_lost", f"the lease of {key!r} was lost", "unknown")


async def write_fenced(
    client: BaseClient, bucket: str, key: str | bytes, token: int, values: Mapping[str, object]
) -> None:
    """Does the work of `Lock.write`."""
    fence = {"bucket": bucket, "key64": base64url(key), "get": True, "if_match": token}
    puts = [{"bucket": bucket, "key64": base64url(name), "put": values[name]} for name in values]
    try:
        await client.call("POST", "/v1/batch", encode({"atomic": True, "ops": [fence, *puts]}))
    except MeridianError as error:
        if error.code == "condition_failed":
            raise MeridianError("lock_lost", f"{key!r} is no longer held") from error
        raise
