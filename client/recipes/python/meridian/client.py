"""Requests to a Meridian cluster, with failover and safe retries. Every recipe needs this file.

The logic is written once, as coroutines, which the installable package also runs with asyncio.
With `Client` they block and never suspend, so `finish` runs them without an event loop.
"""

import http.client
import math
import os
import random
import re
import selectors
import ssl
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import (
    AsyncGenerator,
    AsyncIterator,
    Awaitable,
    Callable,
    Generator,
    Mapping,
    Sequence,
)
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any, TypeVar
from urllib.parse import urlsplit

from .answer import Answer
from .encoding import (
    BUCKET,
    base64url,
    check_bucket,
    decode,
    duration,
    encode,
    key_target,
    with_times,
)
from .endpoints import ENDPOINT, PROBE_MAX, Endpoints, Pool
from .errors import NETWORK_ERRORS, ErrorCode, MeridianError, Outcome, unreachable
from .pins import Attempts, Pins, Resend

__all__ = [
    "BUCKET",
    "ENDPOINT",
    "NETWORK_ERRORS",
    "TLS_REFUSALS",
    "Answer",
    "BaseClient",
    "Client",
    "ErrorCode",
    "Failover",
    "MeridianError",
    "Outcome",
    "Resend",
    "Session",
    "base64url",
    "check_bucket",
    "decode",
    "duration",
    "encode",
    "finish",
    "iterate",
    "key_target",
    "unreachable",
]

# The reasons of OpenSSL for a certificate that is not trusted, and for a port without TLS.
TLS_REFUSALS = ("CERTIFICATE_VERIFY_FAILED", "WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE")
# Seconds for which a call waits for the probe of a better endpoint. The probe then goes on alone.
PROBE_WAIT = 0.05
# Seconds after the end of a call for which the answer to its last attempt may still arrive.
GRACE = 1

T = TypeVar("T")


@dataclass
class Session:
    """Everything that one user has seen of merging keys. No node shows the user anything older.

    Keep `token` between the user's requests, for example in a cookie. The calls of a session run
    one at a time, because each needs the token of the one before.
    """

    token: str = ""
    turn: threading.Lock = field(default_factory=threading.Lock, repr=False)

    def __post_init__(self) -> None:
        # A lock for each process: one that is held during a fork is never released in the child.
        self._turns = {os.getpid(): self.turn}


class BaseClient(ABC):
    """Failover, retries and sessions. A subclass does the input and output."""

    def __init__(
        self,
        endpoints: Sequence[str],
        token: str | None = "",
        timeout: float = 10,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        self._health = Endpoints(endpoints)
        token = (token or "").strip()
        if not re.fullmatch(r"[!-~]*", token):
            raise ValueError("invalid token: it has spaces or characters that are not ASCII")
        if not 0 < timeout < math.inf:
            raise ValueError(f"invalid timeout {timeout!r}: use a number of seconds above 0")
        self.timeout = timeout
        self.endpoints = self._health.urls
        self._headers = {"Authorization": f"Bearer {token}"} if token else {}
        self._tls = tls
        self._pins = Pins()
        self._pool = Pool[Any]()

    @property
    def endpoint(self) -> str:
        """The endpoint at which a call begins: the first one that is not down."""
        return self._health.choose()

    @endpoint.setter
    def endpoint(self, endpoint: str) -> None:
        for earlier in self.endpoints[: self.endpoints.index(endpoint)]:
            self._health.leave(earlier)
        self._health.admit(endpoint)

    async def call(
        self,
        method: str,
        target: str,
        body: bytes | None = None,
        *,
        headers: Mapping[str, str] | None = None,
        wait: float = 0,
        timeout: float | None = None,
        repeatable: bool = False,
        resend: Resend = "anywhere",
    ) -> Answer:
        """Does the work of `Client.request`."""
        headers = {"Content-Type": "application/json", **self._headers, **(headers or {})}
        _check_head(method, target, headers)
        attempts = Attempts(self._pins, method, target, body, headers, repeatable, resend)
        timeout = self.timeout if timeout is None else timeout
        # A node that hangs must leave time for the others.
        share = timeout / (1 if attempts.resend == "never" else 3)
        wait_end = time.monotonic() + wait
        # A later attempt would leave the node too little time to do anything.
        last_start = wait_end + 0.9 * timeout
        failover = Failover(self)
        reported = None
        while reported is None or time.monotonic() < last_start:
            endpoint = attempts.endpoint or await failover.choose()
            now = time.monotonic()
            wait_left = max(0, wait_end - now)
            left = max(0, wait_end + timeout - now - wait_left)
            sent = with_times(target, wait_left, 0.75 * min(share, left))
            head = {**headers, **attempts.begin(endpoint)}
            patience = wait_left + min(share, left + GRACE)
            try:
                answer = await self.exchange(endpoint, method, sent, body, head, patience)
                attempts.answered(endpoint, answer.headers.get("Meridian-Pin"))
                if answer.status < 300:
                    self._health.admit(endpoint)
                    attempts.bind(endpoint)
                    answer.attempts = attempts
                    return answer
                error = answer.error()
            except MeridianError as unsent:
                error = unsent
            except NETWORK_ERRORS as cause:
                error = unreachable(endpoint, cause, "unknown")
            if attempts.failed(endpoint, error):
                delay = failover.stay(endpoint)
            else:
                await failover.examine(endpoint, error, last_start - time.monotonic())
                delay = failover.after(endpoint, error)
            if not error.temporary or attempts.is_over:
                raise attempts.explain(error)
            reported = max(error, reported or error, key=_weight)
            if time.monotonic() + delay >= last_start:
                break
            await self.pause(delay)
        raise attempts.explain(reported)

    async def call_again(self, error: MeridianError) -> None:
        """Does the work of `Client.repeat`."""
        if error.outcome == "not_applied" or error._unfinished is None:
            raise ValueError("this error has no write that can be repeated safely")
        method, target, body, headers = error._unfinished
        try:
            (await self.call(method, target, body, headers=headers, repeatable=True)).confirmed()
        except MeridianError as again:
            if again.outcome != "applied":
                again.outcome = error.outcome
            raise

    async def call_in(
        self,
        session: Session | None,
        method: str,
        target: str,
        body: bytes | None = None,
        *,
        headers: Mapping[str, str] | None = None,
        **options: Any,
    ) -> Answer:
        """Does the work of `Client.request_in`. It takes the options of `call`."""
        async with self.turn(session):
            if session is None:
                return await self.call(method, target, body, headers=headers, **options)
            is_token = re.fullmatch(r"[A-Za-z0-9_-]{1,6144}", session.token or "")
            token = session.token if is_token else ""
            while True:
                headers = {**(headers or {}), "Meridian-Session": token}
                try:
                    answer = await self.call(method, target, body, headers=headers, **options)
                except MeridianError as error:
                    if error.code in ("key_not_found", "field_not_found", "condition_failed"):
                        session.token = error.session_token or token
                    is_useless = token and error.code in ("session_lost", "bad_token")
                    if not is_useless or error.outcome != "not_applied":
                        raise
                    # The session keeps its token for now: a context may be the bad one.
                    token = ""
                else:
                    session.token = answer.headers.get("Meridian-Session", token)
                    return answer

    def fail_over(self, endpoint: str, error: MeridianError, failures: int) -> float:
        """Leaves an endpoint whose connection has failed. Returns the seconds to the next try."""
        if error.code == "rate_limited":
            return random.uniform(1, 1.1)
        if isinstance(error.__cause__, NETWORK_ERRORS):
            self._health.leave(endpoint)
            # The other connections may lead to the same dead machine.
            self._pool.clear(endpoint)
        rounds, rest = divmod(failures, self._health.count())
        return 0 if rest else _backoff(rounds)

    async def _probe(self, endpoint: str, patience: float = PROBE_MAX) -> None:
        """Asks an endpoint whether it is ready, and uses or leaves it accordingly."""
        try:
            answer = await self.exchange(endpoint, "GET", "/readyz", None, self._headers, patience)
            # A proxy that passes only the API on answers 404.
            is_ready = answer.status < 500
        except (MeridianError, *NETWORK_ERRORS):
            self._pool.clear(endpoint)
            is_ready = False
        if is_ready:
            self._health.admit(endpoint)
        else:
            self._health.leave(endpoint)

    async def _spawn(self, work: Callable[[], Awaitable[None]], seconds: float) -> None:
        """Runs work, and waits for it. A subclass that can do so waits for at most `seconds`."""
        await work()

    @abstractmethod
    async def exchange(
        self,
        endpoint: str,
        method: str,
        target: str,
        body: bytes | None,
        headers: Mapping[str, str],
        patience: float,
    ) -> Answer:
        """Sends a request once. Raises a network error, or `unreachable` if nothing was sent."""

    @abstractmethod
    def chunks(self, endpoint: str, target: str, silence: float) -> AsyncGenerator[bytes, None]:
        """Yields an endless answer in parts. Fails after `silence` seconds without a byte."""

    @abstractmethod
    async def pause(self, seconds: float) -> None:
        """Sleeps."""

    @abstractmethod
    def turn(self, session: Session | None) -> AbstractAsyncContextManager[None]:
        """Waits until a call may begin, and keeps back the other calls of its session."""


@dataclass
class Failover:
    """The failures of one call or watch since its last success."""

    client: BaseClient
    failures: int = 0
    unfit: set[str] = field(default_factory=set)
    # The endpoint from which the search for the next one begins.
    _start: str | None = None
    _stays: int = 0
    _examined: set[str] = field(default_factory=set)

    async def choose(self) -> str:
        """Returns the endpoint for the next try. Starts the probes that are due."""
        client = self.client
        for endpoint in client._health.take_due():
            is_better = client.endpoints.index(endpoint) < client.endpoints.index(client.endpoint)
            await client._spawn(partial(client._probe, endpoint), PROBE_WAIT if is_better else 0)
        return client._health.choose(self._start)

    async def examine(self, endpoint: str, error: MeridianError, seconds: float) -> None:
        """Finds out, within `seconds`, whether an error is about the node or about the request."""
        client = self.client
        if error.code in ("not_ready", "http"):
            # A ready node sends `not_ready` too, if it reaches no holder of the key.
            is_open = error.temporary and endpoint not in self._examined
            if is_open and len(client.endpoints) > 1 and seconds > 0:
                self._examined.add(endpoint)
                await client._probe(endpoint, min(PROBE_MAX, client.timeout / 3, seconds + GRACE))
        elif error.code != "unreachable":
            client._health.admit(endpoint)

    def after(self, endpoint: str, error: MeridianError) -> float:
        """Returns the seconds before the next try. The error is final if no node is fit."""
        cause = error.__cause__
        endpoints = self.client.endpoints
        is_untrusted = isinstance(cause, ssl.SSLError) and cause.reason in TLS_REFUSALS
        if is_untrusted or error.code in ("placement_unknown", "disk_full"):
            # Waiting does not help, but another node may be trusted, or have a newer map or room.
            self.unfit.add(endpoint)
            error.temporary = len(self.unfit) < len(endpoints)
        if error.code != "rate_limited":
            self._start = endpoints[(endpoints.index(endpoint) + 1) % len(endpoints)]
        self.failures += 1
        return self.client.fail_over(endpoint, error, self.failures)

    def stay(self, endpoint: str) -> float:
        """Asks the same endpoint again. Returns the seconds before that, which are 0 at first."""
        self.client._health.admit(endpoint)
        self._start = endpoint
        self._stays += 1
        return 0 if self._stays <= 2 else _backoff(self._stays - 2)


class Client(BaseClient):
    """A client that threads can share. It uses the first endpoint that is ready.

    A call gives up after `timeout` seconds. `tls` can name your own certificate authority:
    `ssl.create_default_context(cafile="ca.pem")`. The child of a fork can use the client too.
    """

    def request(
        self,
        method: str,
        target: str,
        body: bytes | None = None,
        *,
        headers: Mapping[str, str] | None = None,
        wait: float = 0,
        timeout: float | None = None,
        repeatable: bool = False,
    ) -> Answer:
        """Sends a request to one node after the other, until one gives a final answer.

        A write is applied once, however often it is sent. `repeatable` saves the cluster that work
        if a second time does no harm. A node may hold the request for `wait` seconds.
        """
        sent = self.call(
            method, target, body, headers=headers, wait=wait, timeout=timeout, repeatable=repeatable
        )
        return finish(sent)

    def request_in(
        self,
        session: Session | None,
        method: str,
        target: str,
        body: bytes | None = None,
        *,
        headers: Mapping[str, str] | None = None,
        repeatable: bool = False,
    ) -> Answer:
        """Sends a request in a session. A token that is damaged or lost begins a new session."""
        sent = self.call_in(session, method, target, body, headers=headers, repeatable=repeatable)
        return finish(sent)

    def repeat(self, error: MeridianError) -> None:
        """Sends the write of a failed call again. After a success it counts once."""
        finish(self.call_again(error))

    def close(self) -> None:
        """Closes the idle connections."""
        for endpoint in self.endpoints:
            self._pool.clear(endpoint)

    def stream(self, endpoint: str, target: str, silence: float) -> http.client.HTTPResponse:
        """Opens an endless answer. Reading it fails after `silence` seconds without a byte."""
        connection = self._connect(endpoint, silence)
        try:
            connection.request("GET", target, headers={**self._headers, "Connection": "close"})
            return connection.getresponse()
        except BaseException:
            connection.close()
            raise

    async def exchange(
        self,
        endpoint: str,
        method: str,
        target: str,
        body: bytes | None,
        headers: Mapping[str, str],
        patience: float,
    ) -> Answer:
        try:
            connection = self._pool.take(endpoint, _is_open) or self._connect(endpoint, patience)
        except NETWORK_ERRORS as cause:
            raise unreachable(endpoint, cause) from cause
        try:
            connection.sock.settimeout(patience)
            connection.request(method, target, body, headers)
            response = connection.getresponse()
            answer = Answer(response.status, response.headers, response.read())
        except BaseException:
            connection.close()
            raise
        if not response.will_close:
            self._pool.give(endpoint, connection)
        return answer

    async def chunks(
        self, endpoint: str, target: str, silence: float
    ) -> AsyncGenerator[bytes, None]:
        process = os.getpid()
        with self.stream(endpoint, target, silence) as response:
            if response.status != 200:
                raise Answer(response.status, response.headers, response.read()).error()
            while chunk := response.read1(1 << 16):
                yield chunk
                if os.getpid() != process:
                    raise MeridianError("ended", "the process was forked", temporary=True)

    async def pause(self, seconds: float) -> None:
        time.sleep(seconds)

    @asynccontextmanager
    async def turn(self, session: Session | None) -> AsyncIterator[None]:
        with session._turns.setdefault(os.getpid(), threading.Lock()) if session else nullcontext():
            yield

    async def _spawn(self, work: Callable[[], Awaitable[None]], seconds: float) -> None:
        thread = threading.Thread(target=lambda: finish(work()), daemon=True)
        # No thread starts while the interpreter ends. The call does not depend on this one.
        with suppress(RuntimeError):
            thread.start()
            thread.join(seconds)

    def _connect(self, endpoint: str, timeout: float) -> http.client.HTTPConnection:
        url = urlsplit(endpoint)
        connection = (
            http.client.HTTPSConnection(url.netloc, context=self._tls)
            if url.scheme == "https"
            else http.client.HTTPConnection(url.netloc)
        )
        connection.timeout = min(timeout, self.timeout / 3)
        connection.connect()
        connection.sock.settimeout(timeout)
        return connection


def _is_open(connection: http.client.HTTPConnection) -> bool:
    """Returns True if the node has not closed an idle connection."""
    with selectors.DefaultSelector() as selector:
        selector.register(connection.sock, selectors.EVENT_READ)
        return not selector.select(0)


def _backoff(rounds: int) -> float:
    return random.uniform(0.5, 1) * min(1, 0.025 * 2.0 ** min(rounds, 6))


def _weight(error: MeridianError) -> int:
    """Ranks temporary errors. A call that runs out of time reports the last of the highest."""
    if error.code in ("pin_required", "unknown_parameter"):
        return 0
    is_unsent = error.code == "unreachable" and error.outcome == "not_applied"
    return 1 if is_unsent else 2


def _check_head(method: str, target: str, headers: Mapping[str, str]) -> None:
    if not re.fullmatch(r"[A-Z]+ /[!-~]*", f"{method} {target}"):
        raise ValueError(f"invalid request {method} {target!r}: percent-encode the target")
    for name, value in headers.items():
        if not re.fullmatch(r"[ -~]*", f"{name}{value}"):
            raise ValueError(f"invalid header {name!r}: use printable ASCII")


def finish(work: Awaitable[T]) -> T:
    """Runs a coroutine that never suspends, and returns its result."""
    try:
        next(work.__await__())
    except StopIteration as stop:
        result: T = stop.value
        return result
    raise AssertionError("a blocking call was suspended")


def iterate(items: AsyncGenerator[T, None]) -> Generator[T, None, None]:
    """Yields the items of an asynchronous generator that never suspends."""
    try:
        while True:
            yield finish(anext(items))
    except StopAsyncIteration:
        return
    finally:
        finish(items.aclose())
