"""Configuration in a strong bucket: changes that lose no update, and a watch.

update(client, "strong.app", "limit", lambda limit: (limit or 0) + 100)
for settings in watch(client, "strong.app"):  # in a thread of its own
    ...
"""

import json
import logging
import re
import time
from collections.abc import Callable, Generator, Iterator
from typing import Any

from .client import (
    NETWORK_ERRORS,
    Answer,
    Client,
    MeridianError,
    base64url,
    check_bucket,
    encode,
    key_target,
)

# Seconds after which a silent node counts as failed. A node sends a bookmark every 5 s.
SILENCE_MAX = 15
# JSON that loses no digit when it is parsed. So 007 and 1.10 stay text.
SCALAR = r"true|false|-?(0|[1-9][0-9]{0,8})(\.[0-9]{0,5}[1-9])?|-?[1-9][0-9]{9,14}"

log = logging.getLogger(__name__)


def read(client: Client, bucket: str, key: str) -> tuple[Any, int | None]:
    """Returns the value of a key and its revision. Both are None if there is no such key."""
    try:
        answer = client.request("GET", key_target(check_bucket(bucket, strong=True), key))
    except MeridianError as error:
        if error.code == "key_not_found":
            return None, None
        raise
    return _setting(answer.value(), answer.headers.get_content_type()), answer.revision()


def update(client: Client, bucket: str, key: str, change: Callable[[Any], object]) -> int:
    """Stores `change(value)`, and begins again if another was faster. Returns the revision."""
    while True:
        value, revision = read(client, bucket, key)
        condition = {"If-None-Match": "*"} if revision is None else {"If-Match": f'"{revision}"'}
        body = encode(change(value))
        try:
            return client.request(
                "PUT", key_target(bucket, key), body, headers=condition
            ).revision()
        except MeridianError as error:
            if error.code != "condition_failed":
                raise


def watch(client: Client, bucket: str, prefix: str = "") -> Generator[dict[str, Any], None, None]:
    """Yields all keys with a prefix and their values: at once, and then after changes.

    It never shows half of a transaction, and goes on through outages. Keys that are not UTF-8 are
    left out.
    """
    target = f"/v1/watch/{check_bucket(bucket, strong=True)}?prefix64={base64url(prefix)}"
    keys: dict[str, Any] = {}
    cursor = "start"
    failures = 0
    while True:
        endpoint = client.endpoint
        try:
            for changes, bookmark in _batches(client, endpoint, f"{target}&since={cursor}"):
                is_first = cursor == "start"
                if is_first:
                    keys.clear()
                for change in changes:
                    if change.get("deleted"):
                        keys.pop(change["key"], None)
                    else:
                        keys[change["key"]] = _setting(
                            change["value"], change.get("content_type", "")
                        )
                cursor = bookmark
                failures = 0
                if is_first or changes:
                    yield dict(keys)
        except MeridianError as error:
            if error.code == "cursor_too_old":
                cursor = "start"
            elif not error.temporary:
                raise
            log.warning("the watch of %s connects again: %s", bucket, error)
            failures += 1
            time.sleep(client.fail_over(endpoint, error, failures))


def _setting(value: Any, content_type: str) -> Any:
    """Returns a value. Text like 100, 0.5 or true, as `meridian put` stores it, counts as JSON."""
    is_text = content_type.startswith("text/plain") and isinstance(value, str)
    return json.loads(value) if is_text and re.fullmatch(SCALAR, value) else value


def _batches(client: Client, endpoint: str, target: str) -> Iterator[tuple[list[Any], str]]:
    """Yields the changes before each bookmark, with its cursor. It always ends with an error."""
    changes: list[Any] = []
    event: dict[str, str] = {}
    try:
        with client.stream(endpoint, target, SILENCE_MAX) as response:
            if response.status != 200:
                raise Answer(response.status, response.headers, response.read()).error()
            # Lines are split as bytes: `str.splitlines` also splits at characters within values.
            while (line := response.readline()).endswith(b"\n"):
                name, _, text = line.decode().rstrip("\r\n").partition(":")
                if line.strip():
                    event[name] = text.removeprefix(" ")
                    continue
                if event.get("event") == "change" and "key" in (
                    change := json.loads(event["data"])
                ):
                    changes.append(change)
                elif event.get("event") == "bookmark":
                    yield changes, event["id"]
                    changes = []
                elif event.get("event") == "end":
                    # If the reason lasts, the next request gets it as its answer.
                    raise MeridianError("ended", event["data"], temporary=True)
                event = {}
    except NETWORK_ERRORS as cause:
        raise MeridianError("unreachable", f"{endpoint}: {cause!r}", temporary=True) from cause
    raise MeridianError("unreachable", f"{endpoint} has closed the watch", temporary=True)
