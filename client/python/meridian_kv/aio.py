"""The client for asyncio. It has the calls of the blocking one, as coroutines."""

import asyncio
import math
import ssl
from collections.abc import AsyncGenerator, AsyncIterator, Mapping, Sequence
from contextlib import aclosing, asynccontextmanager, nullcontext, suppress
from dataclasses import dataclass
from typing import Any
from weakref import WeakValueDictionary

from .calls import Calls
from .recipes.client import NETWORK_ERRORS, Answer, BaseClient, Session, unreachable
from .recipes.lease import BaseLease
from .recipes.lock import check_kept, take, write_fenced
from .transport import Connection, within
from .values import Key, Level

__all__ = ["Bucket", "Client", "Lease", "Lock"]

# Maximum number of calls that run at once, not counting locks and watches. Further ones wait.
CALLS_MAX = 64


class Client(BaseClient):
    """A client for the tasks of one event loop. It uses the first endpoint until that one fails.

    A call gives up after `timeout` seconds. `tls` can name your own certificate authority:
    `ssl.create_default_context(cafile="ca.pem")`. Use it in `async with`, or await `close`.
    """

    def __init__(
        self,
        endpoints: Sequence[str],
        token: str = "",
        timeout: float = 10,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        if tls is None and any(url.startswith("https:") for url in endpoints):
            tls = ssl.create_default_context()
        super().__init__(endpoints, token, timeout, tls)
        self._idle: dict[str, list[Connection]] = {url: [] for url in endpoints}
        self._slots = asyncio.Semaphore(CALLS_MAX)
        # The lock of each session, by its id, for as long as a call holds it or waits for it.
        self._turns = WeakValueDictionary[int, asyncio.Lock]()
        self._loop: asyncio.AbstractEventLoop | None = None

    def bucket(
        self, name: str, *, level: Level = "local", session: Session | None = None
    ) -> "Bucket":
        """Returns a bucket whose calls have this level and belong to this session."""
        return Bucket(self, name, level, session)

    async def placements(self) -> list[dict[str, Any]]:
        """Returns the placements, as `GET /v1/cluster/placements` does."""
        return list((await self.call("GET", "/v1/cluster/placements")).value()["placements"])

    async def close(self) -> None:
        """Closes the idle connections."""
        for idle in self._idle.values():
            while idle:
                idle.pop().close()
        # The loop closes the sockets in its next round.
        await asyncio.sleep(0)

    async def __aenter__(self) -> "Client":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def exchange(
        self,
        endpoint: str,
        method: str,
        target: str,
        body: bytes | None,
        headers: Mapping[str, str],
        patience: float,
    ) -> Answer:
        self._loop = self._loop or asyncio.get_running_loop()
        if self._loop is not asyncio.get_running_loop():
            raise RuntimeError("the client belongs to another event loop: create one for each")
        connection = self._take(endpoint) or await self._connect(endpoint, patience)
        connection.patience = patience
        try:
            answer = await connection.request(method, target, headers, body or b"")
            answer = answer if method == "HEAD" else await connection.complete(answer)
        except BaseException:
            connection.close()
            raise
        self._idle[endpoint].append(connection)
        return answer

    async def chunks(
        self, endpoint: str, target: str, silence: float
    ) -> AsyncGenerator[bytes, None]:
        connection = await self._connect(endpoint, silence)
        connection.patience = silence
        try:
            answer = await connection.request("GET", target, self._headers, b"")
            if answer.status != 200:
                raise (await connection.complete(answer)).error()
            async with aclosing(connection.body(answer)) as chunks:
                async for chunk in chunks:
                    yield chunk
        finally:
            connection.close()

    async def pause(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    @asynccontextmanager
    async def turn(self, session: Session | None) -> AsyncIterator[None]:
        turn = self._turns.setdefault(id(session), asyncio.Lock()) if session else nullcontext()
        async with turn, self._slots:
            yield

    def _take(self, endpoint: str) -> Connection | None:
        """Returns an idle connection that the node has not closed."""
        while self._idle[endpoint]:
            connection = self._idle[endpoint].pop()
            if connection.is_open():
                return connection
            connection.close()
        return None

    async def _connect(self, endpoint: str, patience: float) -> Connection:
        tls = self._tls if endpoint.startswith("https:") else None
        try:
            return await Connection.open(endpoint, tls, min(patience, self.timeout / 3))
        except NETWORK_ERRORS as cause:
            raise unreachable(endpoint, cause) from cause


class Lease(BaseLease):
    """A lease that a task renews. Do not block the event loop, or the task cannot run."""

    def __init__(self, client: Client, ttl: float) -> None:
        super().__init__(client, ttl)
        self._woken = asyncio.Event()
        self._renewal: asyncio.Task[None] | None = None

    async def start(self) -> "Lease":
        """Asks the cluster for the lease, and renews it until `revoke`."""
        await self._grant()
        self._renewal = asyncio.create_task(self._renew())
        return self

    async def wait_lost(self, seconds: float = math.inf) -> bool:
        """Sleeps until the lease is lost, or for this time. Returns `lost`."""
        return await self._wait(seconds)

    async def _sleep(self, seconds: float) -> None:
        with suppress(TimeoutError):
            await within(seconds, self._woken.wait())

    def _wake(self) -> None:
        self._woken.set()
        if self._renewal:
            self._renewal.cancel()


@dataclass
class Lock:
    """A lock that is held. Each later holder has a higher `token`.

    A paused program can act after it has lost the lock. So whatever it writes to must refuse a
    token below the highest that it has seen.
    """

    client: Client
    bucket: str
    key: Key
    lease: Lease
    token: int

    async def write(self, values: Mapping[str, object]) -> None:
        """Puts keys of the lock's bucket if the lock is still held, or fails with `lock_lost`."""
        await write_fenced(self.client, self.bucket, self.key, self.token, values)


class Bucket(Calls):
    """The keys of one bucket."""

    client: Client

    @asynccontextmanager
    async def lock(
        self, key: Key, *, value: object = "", ttl: float = 15, wait: float = math.inf
    ) -> AsyncIterator[Lock]:
        """Holds a lock in a strong bucket. It outlasts a program that has died by `ttl` seconds.

        Fails with `lock_held` if another holds it for all of `wait`, and with `lock_lost` at the
        end of the block if the lease was lost meanwhile.
        """
        client = self.client
        lease, token = await take(
            client, self.name, key, value, lambda: Lease(client, ttl).start(), wait
        )
        try:
            yield Lock(client, self.name, key, lease, token)
            check_kept(lease, key)
        finally:
            await lease.revoke()
