"""The rules by which a write is repeated. The client needs this file.

Two nodes that each get one attempt of a push would both add an item. So such a write carries a
pin, which names the only node that may apply it.
"""

import json
import re
import time
import uuid
from collections.abc import Mapping
from typing import Any, Literal
from urllib.parse import parse_qs, unquote

from .errors import MeridianError, Outcome

# Where a request is sent again after it may have been applied. "same_node" is a pinned write.
Resend = Literal["anywhere", "same_node", "never"]
# The pin of a client that has none yet. A node refuses it, and answers with a real one.
NEW = "new"
# Maximum number of kept pins. Then all are forgotten, which costs each bucket a round trip.
PINS_MAX = 4096
PINNED_AWAY = "the node that may have the write is away or has restarted: try `repeat` again later"


class Pins:
    """The last pin of each endpoint and bucket. Any pin is safe for a write's first attempt."""

    def __init__(self) -> None:
        self._kept: dict[tuple[str, str], str] = {}
        # The endpoints that have no pins: nodes of 0.2.0, and clusters before the version switch.
        self.lacking: set[str] = set()

    def get(self, endpoint: str, bucket: str) -> str | None:
        """Returns the pin for a new write, or None if the endpoint has no pins."""
        return None if endpoint in self.lacking else self._kept.get((endpoint, bucket), NEW)

    def keep(self, endpoint: str, bucket: str, pin: str) -> None:
        """Remembers the pin of an answer."""
        if len(self._kept) >= PINS_MAX:
            self._kept.clear()
        self._kept[endpoint, bucket] = pin
        self.lacking.discard(endpoint)


class Attempts:
    """The attempts of one call: their key and pin, and what may have become of them."""

    def __init__(
        self,
        pins: Pins,
        method: str,
        target: str,
        body: bytes | None,
        headers: Mapping[str, str],
        repeatable: bool,
        resend: Resend,
    ) -> None:
        self._pins = pins
        self._request = method, target, body
        # The other headers have the token and the session, which an error must not keep.
        kept = ("content-type", "if-match", "if-none-match", "meridian-context")
        self._headers = {name: value for name, value in headers.items() if name.lower() in kept}
        self._bucket, needed = classify(method, target, body)
        self.resend = needed if resend == "anywhere" and not repeatable else resend
        self.outcome: Outcome = "not_applied"
        self.key = headers.get("Idempotency-Key")
        # The pin of an attempt that may have been applied. All further attempts have it too.
        self.pin: str | None = None
        # The endpoint of such an attempt without a pin. All further attempts go there.
        self.endpoint: str | None = None
        # The pin of the running attempt, and the one in its answer.
        self._sent: str | None = None
        self._offered: str | None = None
        # The pin for the next attempt at an endpoint that has refused one.
        self._better: dict[str, str | None] = {}
        # True if the key was made for this call.
        self._is_new = False
        given_pin = headers.get("Meridian-Pin", NEW)
        is_pop = self.resend == "never" and not target.startswith("/v1/batch")
        if self.key and given_pin != NEW:
            # The caller continues a write whose outcome was unknown.
            self.resend, self.pin, self.outcome = "same_node", given_pin, "unknown"
        elif method != "GET" and not repeatable and not is_pop:
            # The same key for all attempts. It begins with the time in seconds.
            self.key = f"{int(time.time())}:{uuid.uuid4()}"
            self._is_new = True

    @property
    def is_over(self) -> bool:
        """True if no further attempt is safe."""
        return self.resend == "never" and self.outcome != "not_applied"

    def begin(self, endpoint: str) -> dict[str, str]:
        """Returns the headers of the next attempt."""
        self._sent, self._offered = self.pin, None
        is_free = self.pin is None and self.endpoint is None
        if self.resend == "same_node" and is_free and self._bucket and self.key:
            self._sent = self._better.pop(endpoint, self._pins.get(endpoint, self._bucket))
        headers = {"Idempotency-Key": self.key, "Meridian-Pin": self._sent}
        return {name: value for name, value in headers.items() if value}

    def answered(self, endpoint: str, pin: str | None) -> None:
        """Takes the pin of any answer."""
        if pin and self._bucket and re.fullmatch(r"[!-~]{1,1024}", pin):
            self._offered = pin
            self._pins.keep(endpoint, self._bucket, pin)

    def bind(self, endpoint: str) -> None:
        """Notes that the running attempt may have been applied. One with `NEW` binds nothing."""
        if self.resend == "same_node" and self._sent is None:
            self.endpoint = endpoint
        elif self._sent != NEW:
            self.pin = self._sent

    def failed(self, endpoint: str, error: MeridianError) -> bool:
        """Takes the error of an attempt. Returns True if this endpoint only wants another pin."""
        if error.code == "idempotency_expired" and self._is_new and self.outcome == "not_applied":
            # The node cannot know that this key was made a moment ago.
            error.outcome = "not_applied"
            error.args = (f"{error.code}: this clock is far behind the node's: check both",)
        if error.outcome != "not_applied":
            if self.outcome != "applied":
                self.outcome = error.outcome
            self.bind(endpoint)
            return False
        # The text is that of a released version, so it cannot change.
        is_old = error.code == "unknown_parameter" and "meridian-pin" in str(error).lower()
        if self._sent is None or not (is_old or error.code == "pin_required"):
            return False
        error.temporary = True
        if self.pin:
            # A second node must not apply the write, but any node may get its receipt.
            return False
        if is_old or (self._sent == NEW and self._offered is None):
            self._pins.lacking.add(endpoint)
            self._better[endpoint] = None
        else:
            self._better[endpoint] = self._offered or NEW
        return True

    def explain(self, error: MeridianError) -> MeridianError:
        """Returns the error of the last attempt, with what is known about all attempts."""
        if error.outcome != "applied" and self.outcome != "not_applied":
            error.outcome = self.outcome
        if self._request[0] == "GET":
            error.outcome = "not_applied"
        if error.code == "pin_required" and self.pin:
            # The node's text is for those who send the header themselves.
            error.args = (f"{error.code}: {PINNED_AWAY}",)
        error.idempotency_key, error.pin = self.key, self.pin
        if self.key and self._bucket and (self.pin or self.resend == "anywhere"):
            pin = {"Meridian-Pin": self.pin} if self.pin else {}
            error._unfinished = (
                *self._request,
                {**self._headers, "Idempotency-Key": self.key, **pin},
            )
        return error


def classify(method: str, target: str, body: bytes | None) -> tuple[str | None, Resend]:
    """Returns the bucket whose pin a request uses, and where the request can be sent again."""
    path, _, query = target.partition("?")
    if path.startswith("/v1/kv/"):
        bucket = unquote(path.split("/")[3])
        if method in ("GET", "HEAD"):
            return bucket, "anywhere"
        op = _parse(body) if method == "POST" else {}
        if any(step.get("op") == "pop" for step in _steps(op)):
            return bucket, "never"
        named = parse_qs(query).get("type", [None])[0] if "type=" in query else None
        return bucket, "same_node" if _needs_pin(bucket, op, named) else "anywhere"
    if path == "/v1/batch":
        batch = _parse(body)
        ops = _steps(batch)
        pinned = [op for op in ops if _needs_pin(str(op.get("bucket")), op, op.get("type"))]
        if batch.get("atomic") is True and ops:
            return str((pinned or ops)[0].get("bucket")), "same_node" if pinned else "anywhere"
        # The operations of another batch may be in many shards, which one pin cannot cover.
        return None, "never" if pinned else "anywhere"
    return None, "anywhere"


def _needs_pin(bucket: str, op: dict[str, Any], named: object) -> bool:
    """Returns True if two nodes that both apply a write would make it count twice."""
    if bucket.startswith("strong.") or "get" in op:
        return False
    for step in _steps(op):
        kind = step.get("type", named)
        path = step.get("path")
        names = path if isinstance(path, list) else []
        if kind == "bounded" or step.get("op") in ("push", "insert", "append", "update"):
            return True
        # Without a type, the key may be a bounded counter.
        if step.get("op") == "increment" and not (kind or names or "member" in step):
            return True
        # After the first attempt, an index may name another item.
        if kind in (None, "json") and any(re.fullmatch(r"[+-]?\d+", str(name)) for name in names):
            return True
    return False


def _steps(op: dict[str, Any]) -> list[dict[str, Any]]:
    steps = op.get("ops")
    return [it for it in steps if isinstance(it, dict)] if isinstance(steps, list) else [op]


def _parse(body: bytes | None) -> dict[str, Any]:
    """Returns a JSON object. Anything else is no operation, and a node will say so."""
    try:
        # Numbers stay text, because Python refuses integers with very many digits.
        parsed = json.loads(body or b"{}", parse_int=str, parse_float=str)
    except ValueError:
        return {}
    return parsed if isinstance(parsed, dict) else {}
