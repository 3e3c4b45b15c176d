"""Requests to a Meridian cluster, with failover and safe retries. Every recipe needs this file."""

import base64
import http.client
import json
import random
import re
import selectors
import ssl
import threading
import time
import uuid
from collections import deque
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import urlencode, urlsplit

ENDPOINT = r"https?://([\w.-]+|\[[0-9a-fA-F:.]+\])(:\d{1,5})?/?"
NETWORK_ERRORS = (OSError, http.client.HTTPException)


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


class Client:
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
        if not endpoints or not all(re.fullmatch(ENDPOINT, url) for url in endpoints):
            raise ValueError('invalid endpoints: use a list like ["http://127.0.0.1:7480"]')
        if not re.fullmatch(r"[!-~]*", token.strip()):
            raise ValueError("invalid token: it has spaces or characters that are not ASCII")
        self.timeout = timeout
        self.endpoint = endpoints[0]
        self._endpoints = list(dict.fromkeys(endpoints))
        self._headers = {"Authorization": f"Bearer {token.strip()}"} if token.strip() else {}
        self._tls = tls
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
        headers = {"Content-Type": "application/json", **(headers or {})}
        if method != "GET" and not repeatable:
            # The same key for all attempts. It begins with the time in seconds.
            headers["Idempotency-Key"] = f"{int(time.time())}:{uuid.uuid4()}"
        timeout = self.timeout if timeout is None else timeout
        wait_end = time.monotonic() + wait
        outcome = "not_applied"
        failures = 0
        untrusted: set[str] = set()
        while True:
            endpoint = self.endpoint
            wait_left = max(0, wait_end - time.monotonic())
            separator = "&" if "?" in target else "?"
            query = f"{separator}wait={duration(wait_left)}" if wait_left else ""
            # A node that hangs must leave time for the others.
            patience = wait_left + timeout / 3
            try:
                answer = self._send(endpoint, method, target + query, body, headers, patience)
                if answer.status < 300:
                    return answer
                error = answer.error()
            except NETWORK_ERRORS as cause:
                is_unsent = isinstance(cause, ConnectionRefusedError | ssl.SSLCertVerificationError)
                fate = "not_applied" if is_unsent else "unknown"
                error = MeridianError("unreachable", f"{endpoint}: {cause!r}", fate, True)
                if isinstance(cause, ssl.SSLCertVerificationError):
                    # Waiting does not help, but another node may have a valid certificate.
                    untrusted.add(endpoint)
                    error.temporary = len(untrusted) < len(self._endpoints)
            if error.outcome != "not_applied":
                outcome = error.outcome
            failures += 1
            delay = self.fail_over(endpoint, error, failures)
            if not error.temporary or time.monotonic() + delay >= wait_end + timeout:
                error.outcome = outcome
                raise error
            time.sleep(delay)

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
        if session is None:
            return self.request(method, target, body, headers=headers, repeatable=repeatable)
        with session.turn:
            if not re.fullmatch(r"[A-Za-z0-9_-]{1,6144}", session.token):
                session.token = ""
            while True:
                headers = {**(headers or {}), "Meridian-Session": session.token}
                try:
                    answer = self.request(
                        method, target, body, headers=headers, repeatable=repeatable
                    )
                except MeridianError as error:
                    if error.code == "key_not_found":
                        session.token = error.session_token or session.token
                    is_useless = session.token and error.code in ("session_lost", "bad_token")
                    if not is_useless or error.outcome != "not_applied":
                        raise
                    session.token = ""
                else:
                    session.token = answer.headers.get("Meridian-Session", session.token)
                    return answer

    def fail_over(self, endpoint: str, error: MeridianError, failures: int) -> float:
        """Leaves an endpoint that has failed. Returns the seconds to wait before the next try."""
        if error.code == "rate_limited":
            return random.uniform(1, 1.1)
        if error.temporary and self.endpoint == endpoint:
            following = (self._endpoints.index(endpoint) + 1) % len(self._endpoints)
            self.endpoint = self._endpoints[following]
        rounds, rest = divmod(failures, len(self._endpoints))
        return 0 if rest else random.uniform(0.5, 1) * min(1, 0.025 * 2.0 ** min(rounds, 6))

    def stream(self, endpoint: str, target: str, silence: float) -> http.client.HTTPResponse:
        """Opens an endless answer. Reading it fails after `silence` seconds without a byte."""
        connection = self._connect(endpoint, silence)
        try:
            connection.request("GET", target, headers={**self._headers, "Connection": "close"})
            return connection.getresponse()
        except BaseException:
            connection.close()
            raise

    def _send(
        self,
        endpoint: str,
        method: str,
        target: str,
        body: bytes | None,
        headers: Mapping[str, str],
        patience: float,
    ) -> Answer:
        idle = self._idle[endpoint]
        connection = _take(idle) or self._connect(endpoint, patience)
        try:
            connection.sock.settimeout(patience)
            connection.request(method, target, body, {**self._headers, **headers})
            response = connection.getresponse()
            answer = Answer(response.status, response.headers, response.read())
        except BaseException:
            connection.close()
            raise
        if not response.will_close:
            idle.append(connection)
        return answer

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


def key_target(bucket: str, key: str, **parameters: str | int) -> str:
    """Returns the address of a key. `key64` keeps `/`, `?`, `%` and `..` as they are."""
    return f"/v1/kv/{check_bucket(bucket)}?{urlencode({'key64': base64url(key), **parameters})}"


def check_bucket(bucket: str, strong: bool = False) -> str:
    """Returns the name of a bucket if it is valid, and that of a strong one if `strong` is set."""
    if not re.fullmatch(r"[a-z0-9-][a-z0-9._-]{0,127}", bucket):
        raise ValueError(f"invalid bucket {bucket!r}: use a-z, 0-9, '.', '_' and '-'")
    if strong and not bucket.startswith("strong."):
        raise ValueError(f"invalid bucket {bucket!r}: the name must begin with 'strong.'")
    return bucket


def base64url(text: str) -> str:
    """Returns text as unpadded base64url."""
    return base64.urlsafe_b64encode(text.encode()).decode().rstrip("=")


def duration(seconds: float) -> str:
    """Returns a time in the form of the API."""
    return f"{round(seconds * 1000)}ms"


def encode(value: object) -> bytes:
    """Returns a value as JSON."""
    return json.dumps(value, allow_nan=False).encode()
