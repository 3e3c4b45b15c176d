"""Requests to a Meridian cluster, with failover and safe retries. Every recipe needs this file.

The logic is written once, as coroutines, which the installable package also runs with asyncio.
With `Client` they block and never suspend, so `finish` runs them without an event loop.
"""

import base64
import http.client
import json
import math
import random
import re
import selectors
import ssl
import threading
import time
import uuid
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Generator, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, nullcontext
from dataclasses import dataclass, field
from typing import Any, Literal, TypeVar
from urllib.parse import urlencode, urlsplit

ENDPOINT = r"https?://([\w.-]+|\[[0-9a-fA-F:.]+\])(:\d{1,5})?/?"
BUCKET = r"[a-z0-9-][a-z0-9._-]{0,127}(@[a-z][a-z0-9])?|queue:(1[6-9]|2[0-9]|3[01])"
NETWORK_ERRORS = (OSError, EOFError, http.client.HTTPException)
# The reasons of OpenSSL for a certificate that is not trusted, and for a port without TLS.
TLS_REFUSALS = ("CERTIFICATE_VERIFY_FAILED", "WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE")

T = TypeVar("T")
# Where a request is sent again after it may have been applied. Two nodes would both add an item.
Resend = Literal["anywhere", "same_node", "never"]


class MeridianError(Exception):
    """A failed call. `outcome` says what became of a write: not_applied, applied or unknown."""

    def __init__(
        self, code: str, detail: str, outcome: str = "not_applied", temporary: bool = False
    ) -> None:
        super().__init__(f"{code}: {detail}")
        self.code = code
        self.outcome = outcome
        self.temporary = temporary
        self.session_token: str | None = None

    def __reduce__(self) -> tuple[Any, ...]:
        """Lets the error pass between processes."""
        return type(self), (self.code, str(self).removeprefix(f"{self.code}: ")), vars(self)


@dataclass
class Answer:
    """The answer of a node."""

    status: int
    headers: http.client.HTTPMessage
    body: bytes

    def value(self) -> Any:
        """Returns the body: parsed if it is JSON, otherwise as text."""
        is_json = self.headers.get_content_type().endswith(("/json", "+json"))
        return json.loads(self.body) if is_json else self.body.decode()

    def revision(self) -> int:
        """Returns the revision of a strong key."""
        return int(self.headers["ETag"].strip('"'))

    def confirmed(self) -> "Answer":
        """Returns the answer, unless it says that too few nodes have the write yet."""
        if self.status == 202:
            raise MeridianError("unconfirmed", "too few nodes have the write", "applied", True)
        return self

    def error(self) -> MeridianError:
        """Returns the error in an answer, which may also come from a proxy."""
        temporary = self.status in (429, 502, 503, 504)
        if self.headers.get_content_type() != "application/problem+json":
            return MeridianError("http", f"status {self.status}", "unknown", temporary)
        problem = self.value()
        error = MeridianError(problem["code"], problem["detail"], problem["outcome"], temporary)
        error.session_token = self.headers.get("Meridian-Session")
        return error


@dataclass
class Session:
    """Everything that one user has seen of merging keys. No node shows the user anything older.

    Keep `token` between the user's requests, for example in a cookie. The calls of a session run
    one at a time, because each needs the token of the one before.
    """

    token: str = ""
    turn: threading.Lock = field(default_factory=threading.Lock, repr=False)


class BaseClient(ABC):
    """Failover, retries and sessions. A subclass does the input and output."""

    def __init__(
        self,
        endpoints: Sequence[str],
        token: str = "",
        timeout: float = 10,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        if not endpoints or not all(_is_endpoint(url) for url in endpoints):
            raise ValueError('invalid endpoints: use a list like ["http://127.0.0.1:7480"]')
        if not re.fullmatch(r"[!-~]*", token.strip()):
            raise ValueError("invalid token: it has spaces or characters that are not ASCII")
        if not 0 < timeout < math.inf:
            raise ValueError(f"invalid timeout {timeout!r}: use a number of seconds above 0")
        self.timeout = timeout
        self.endpoint = endpoints[0]
        self.endpoints = list(dict.fromkeys(endpoints))
        self._headers = {"Authorization": f"Bearer {token.strip()}"} if token.strip() else {}
        self._tls = tls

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
        if method != "GET" and not repeatable and resend != "never":
            # The same key for all attempts. It begins with the time in seconds.
            headers["Idempotency-Key"] = f"{int(time.time())}:{uuid.uuid4()}"
        timeout = self.timeout if timeout is None else timeout
        wait_end = time.monotonic() + wait
        outcome = "not_applied"
        failover = Failover(self)
        pinned = None
        while True:
            endpoint = pinned or self.endpoint
            wait_left = max(0, wait_end - time.monotonic())
            separator = "&" if "?" in target else "?"
            sent = f"{target}{separator}wait={duration(wait_left)}" if wait_left else target
            # A node that hangs must leave time for the others.
            patience = wait_left + timeout / (1 if resend == "never" else 3)
            try:
                answer = await self.exchange(endpoint, method, sent, body, headers, patience)
                if answer.status < 300:
                    return answer
                error = answer.error()
            except MeridianError as unsent:
                error = unsent
            except NETWORK_ERRORS as cause:
                error = unreachable(endpoint, cause, "unknown")
            if error.outcome != "not_applied":
                outcome = error.outcome
                pinned = None if resend == "anywhere" else endpoint
            delay = failover.after(endpoint, error)
            is_final = not error.temporary or (pinned and resend == "never")
            if is_final or time.monotonic() + delay >= wait_end + timeout:
                error.outcome = outcome
                raise error
            await self.pause(delay)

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
                    if error.code in ("key_not_found", "field_not_found"):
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
        """Leaves an endpoint that has failed. Returns the seconds to wait before the next try."""
        if error.code == "rate_limited":
            return random.uniform(1, 1.1)
        if error.temporary and self.endpoint == endpoint:
            following = (self.endpoints.index(endpoint) + 1) % len(self.endpoints)
            self.endpoint = self.endpoints[following]
        rounds, rest = divmod(failures, len(self.endpoints))
        return 0 if rest else random.uniform(0.5, 1) * min(1, 0.025 * 2.0 ** min(rounds, 6))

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

    def after(self, endpoint: str, error: MeridianError) -> float:
        """Returns the seconds before the next try. The error is final if no node is fit."""
        cause = error.__cause__
        is_untrusted = isinstance(cause, ssl.SSLError) and cause.reason in TLS_REFUSALS
        if is_untrusted or error.code in ("placement_unknown", "disk_full"):
            # Waiting does not help, but another node may be trusted, or have a newer map or room.
            self.unfit.add(endpoint)
            error.temporary = len(self.unfit) < len(self.client.endpoints)
        self.failures += 1
        return self.client.fail_over(endpoint, error, self.failures)


class Client(BaseClient):
    """A client that threads can share. It uses the first endpoint until that one fails.

    A call gives up after `timeout` seconds. `tls` can name your own certificate authority:
    `ssl.create_default_context(cafile="ca.pem")`. Do not use a client on both sides of a fork.
    """

    def __init__(
        self,
        endpoints: Sequence[str],
        token: str = "",
        timeout: float = 10,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        super().__init__(endpoints, token, timeout, tls)
        self._idle = {url: deque[http.client.HTTPConnection]() for url in endpoints}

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

    def close(self) -> None:
        """Closes the idle connections."""
        for idle in self._idle.values():
            while connection := _take(idle):
                connection.close()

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
        idle = self._idle[endpoint]
        try:
            connection = _take(idle) or self._connect(endpoint, patience)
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
            idle.append(connection)
        return answer

    async def chunks(
        self, endpoint: str, target: str, silence: float
    ) -> AsyncGenerator[bytes, None]:
        with self.stream(endpoint, target, silence) as response:
            if response.status != 200:
                raise Answer(response.status, response.headers, response.read()).error()
            while chunk := response.read1(1 << 16):
                yield chunk

    async def pause(self, seconds: float) -> None:
        time.sleep(seconds)

    @asynccontextmanager
    async def turn(self, session: Session | None) -> AsyncIterator[None]:
        with session.turn if session else nullcontext():
            yield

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


def _take(idle: deque[http.client.HTTPConnection]) -> http.client.HTTPConnection | None:
    """Returns an idle connection that the node has not closed."""
    while True:
        try:
            connection = idle.pop()
        except IndexError:
            return None
        with selectors.DefaultSelector() as selector:
            selector.register(connection.sock, selectors.EVENT_READ)
            if not selector.select(0):
                return connection
        connection.close()


def _is_endpoint(url: str) -> bool:
    match = re.fullmatch(ENDPOINT, url)
    return match is not None and 0 < int((match[2] or ":80")[1:]) < 65536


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


def unreachable(endpoint: str, cause: Exception, outcome: str = "not_applied") -> MeridianError:
    """Returns the error for a failure of the network."""
    error = MeridianError("unreachable", f"{endpoint}: {cause!r}", outcome, temporary=True)
    error.__cause__ = cause
    return error


def key_target(bucket: str, key: str | bytes, **parameters: str | int) -> str:
    """Returns the address of a key. `key64` keeps `/`, `?`, `%` and `..` as they are."""
    return f"/v1/kv/{check_bucket(bucket)}?{urlencode({'key64': base64url(key), **parameters})}"


def check_bucket(bucket: str, strong: bool = False) -> str:
    """Returns the name of a bucket if it is valid, and that of a strong one if `strong` is set."""
    if not re.fullmatch(BUCKET, bucket):
        form = "a-z, 0-9, '.', '_' and '-', and for a placement an end like '@eu'"
        raise ValueError(f"invalid bucket {bucket!r}: use {form}")
    if strong and not bucket.startswith("strong."):
        raise ValueError(f"invalid bucket {bucket!r}: the name must begin with 'strong.'")
    return bucket


def base64url(text: str | bytes) -> str:
    """Returns text or bytes as unpadded base64url."""
    if not isinstance(text, str | bytes):
        raise TypeError(f"invalid key {text!r}: use str or bytes")
    raw = text.encode() if isinstance(text, str) else text
    return base64.urlsafe_b64encode(raw).decode().rstrip("=")


def duration(seconds: float) -> str:
    """Returns a time in the form of the API."""
    if not isinstance(seconds, int | float) or not 0 <= seconds < math.inf:
        raise ValueError(f"invalid time {seconds!r}: use a number of seconds")
    return f"{round(seconds * 1000)}ms"


def encode(value: object) -> bytes:
    """Returns a value as JSON."""
    return json.dumps(value, allow_nan=False, ensure_ascii=False, separators=(",", ":")).encode()
