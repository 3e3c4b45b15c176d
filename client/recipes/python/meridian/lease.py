"""Leases that renew themselves. Locks, elections, naming and queues need this file."""

import logging
import math
import threading
import time
from collections.abc import Callable
from typing import TypeVar

from .client import Client, MeridianError, duration, encode

# Seconds for which one request waits at a node. A node that hangs is noticed after this time.
WAIT_MAX = 10

T = TypeVar("T")
log = logging.getLogger(__name__)


class Lease:
    """A lease that a thread renews until `end`.

    It counts as lost nine tenths of `ttl` after the last confirmed request was *sent*, which is
    before the cluster can end it. Keep `ttl` well above the 3 s that a change of leader may take.
    """

    def __init__(self, client: Client, ttl: float) -> None:
        sent = time.monotonic()
        body = encode({"ttl": duration(ttl)})
        self.id: int = client.request("POST", "/v1/leases", body).value()["lease"]
        self._client = client
        self._ttl = ttl
        self._valid_until = sent + 0.9 * ttl
        self._over = threading.Event()
        threading.Thread(target=self._renew, args=(sent,), daemon=True).start()

    @property
    def lost(self) -> bool:
        """True if another may have what the lease held. A lost lease stays lost."""
        if time.monotonic() >= self._valid_until:
            self._over.set()
        return self._over.is_set()

    def wait_lost(self, seconds: float = math.inf) -> bool:
        """Sleeps until the lease is lost, or for this time. Returns `lost`."""
        end = time.monotonic() + seconds
        while not self.lost and time.monotonic() < end:
            self._over.wait(min(end, self._valid_until) - time.monotonic())
        return self.lost

    def end(self) -> None:
        """Ends the lease, which frees what it holds."""
        self._over.set()
        try:
            self._send("DELETE")
        except MeridianError as error:
            log.warning("cannot end the lease %s, which will run out: %s", self.id, error)

    def _renew(self, confirmed: float) -> None:
        while not self.wait_lost(max(0.1, confirmed + self._ttl / 3 - time.monotonic())):
            sent = time.monotonic()
            try:
                self._send("PUT")
            except MeridianError as error:
                log.warning("cannot renew the lease %s: %s", self.id, error)
                if not error.temporary:
                    self._over.set()
                continue
            if not self.lost:
                confirmed = sent
                self._valid_until = sent + 0.9 * self._ttl

    def _send(self, method: str) -> None:
        timeout = min(self._client.timeout, self._ttl / 2)
        self._client.request(method, f"/v1/leases/{self.id}", timeout=timeout, repeatable=True)


def claim(
    client: Client,
    ttl: float,
    wait: float,
    attempt: Callable[[Lease, float], T | None],
    stop: threading.Event | None = None,
) -> tuple[Lease, T] | None:
    """Repeats `attempt(lease, seconds)` until it gets something, also through outages.

    Returns None after `wait` seconds, or at most `WAIT_MAX` seconds after `stop` is set.
    """
    end = time.monotonic() + wait
    stop = stop or threading.Event()
    while not stop.is_set():
        lease = None
        try:
            lease = Lease(client, ttl)
            while True:
                got = attempt(lease, max(0, min(end - time.monotonic(), WAIT_MAX)))
                if lease.lost:
                    raise MeridianError("lease_lost", "the lease was not renewed", temporary=True)
                if got is not None:
                    claimed, lease = lease, None
                    return claimed, got
                if time.monotonic() >= end or stop.is_set():
                    return None
        except MeridianError as error:
            if time.monotonic() >= end or not (error.temporary or error.code == "lease_not_found"):
                raise
            log.warning("trying again with a new lease: %s", error)
        finally:
            # An attempt without an answer may have succeeded. Ending its lease undoes that.
            if lease:
                lease.end()
        stop.wait(0.1)
    return None
