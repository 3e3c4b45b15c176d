"""A queue of work.

mail = Queue(client, "strong.app", "mail")
mail.push({"to": "ada"})
while True:
    mail.work(lambda job: send(job.value))
"""

import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from .client import Client, check_bucket, encode, key_target
from .lease import Lease, claim


@dataclass
class Job:
    """An item that is taken. Its `key` is the same in all `attempts`."""

    key: str
    value: Any
    attempts: int
    lease: Lease


@dataclass
class Queue:
    """A queue. The item of a worker that has died returns after `ttl` seconds."""

    client: Client
    bucket: str
    name: str
    ttl: float = 15

    def __post_init__(self) -> None:
        check_bucket(self.bucket, strong=True)

    def push(self, value: object) -> str:
        """Adds an item, and returns its key."""
        body = encode({"op": "push", "value": value})
        answer = self.client.request("POST", key_target(self.bucket, self.name), body)
        return str(answer.value()["key"])

    def work(self, handle: Callable[[Job], object], wait: float = math.inf) -> bool:
        """Handles and finishes the oldest free item. Returns False if none came within `wait`.

        If `handle` raises, the item is the next to be taken again: pause before the next call, and
        return from `handle` when `attempts` is too high. An item can be begun several times, so
        make the work safe to repeat. Fails with `condition_failed` if the item was lost meanwhile.
        """
        claimed = claim(self.client, self.ttl, wait, self._take)
        if claimed is None:
            return False
        lease, item = claimed
        try:
            handle(Job(item["key"], item["value"], item["attempts"], lease))
            still_taken = {"If-Match": f'"{item["revision"]}"'}
            self.client.request("DELETE", key_target(self.bucket, item["key"]), headers=still_taken)
        finally:
            lease.end()
        return True

    def _take(self, lease: Lease, seconds: float) -> dict[str, Any] | None:
        target = key_target(self.bucket, self.name, lease=lease.id)
        answer = self.client.request("POST", target, encode({"op": "take"}), wait=seconds)
        return None if answer.status == 204 else dict(answer.value())
