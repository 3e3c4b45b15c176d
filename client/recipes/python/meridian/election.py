"""An election: a lock whose value names the holder.

def lead(held: Lock) -> None:
    while not held.lease.wait_lost(1):
        ...  # the leader's work

campaign(client, "strong.app", "leader", "a", lead)
"""

import threading
from collections.abc import Callable, Generator
from typing import Any

from .client import Client, MeridianError
from .config import watch
from .lock import Lock, lock


def campaign(
    client: Client,
    bucket: str,
    key: str,
    name: object,
    lead: Callable[[Lock], None],
    *,
    ttl: float = 15,
    stop: threading.Event | None = None,
) -> None:
    """Runs `lead` when elected, and stands again whenever the lead is lost.

    `lead` must return when its lease is lost. If it returns earlier, the candidate resigns.
    `stop` withdraws a candidate that waits.
    """
    while not (stop and stop.is_set()):
        try:
            with lock(client, bucket, key, value=name, ttl=ttl, stop=stop) as held:
                lead(held)
            return
        except MeridianError as error:
            is_withdrawn = error.code == "lock_held" and stop and stop.is_set()
            if error.code != "lock_lost" and not is_withdrawn:
                raise


def leaders(client: Client, bucket: str, key: str) -> Generator[Any, None, None]:
    """Yields the name of the leader, or None: at once, and then each time that it changes."""
    last: object = object()
    for keys in watch(client, bucket, key):
        if keys.get(key) != last:
            last = keys.get(key)
            yield last
