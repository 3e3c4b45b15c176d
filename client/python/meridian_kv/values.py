"""Keys and values as a program sees them, and their forms in requests and answers."""

import base64
import math
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Literal, get_origin

from .recipes.client import Answer, decode, encode

Key = str | bytes
# The name of a map's field, or the names from the key down to a nested one.
Path = str | Sequence[str]
# A path in a document, where an int is the index of an item.
Place = str | int | Sequence[str | int]
Level = Literal["local", "region_quorum", "quorum", "all"]
Extremum = Literal["max", "min"]


@dataclass(frozen=True)
class Entry:
    """A key with its value. The value of a multi is the list of its concurrent values."""

    # Bytes only if the key is not UTF-8, or was given as bytes.
    key: Key
    value: Any
    type: str
    content_type: str | None = None
    # Seconds until the key expires.
    expires_in: float | None = None
    # The revision of a strong key's last change.
    revision: int | None = None
    # Everything that `read` has seen of a merging key. A write with it removes only that.
    context: str | None = None
    # False if a listing or a watch has left the value out: then `value` is None.
    has_value: bool = True


@dataclass(frozen=True)
class Event:
    """An event of a watch.

    - "change" has `key` and `entry`. "delete" has only `key`.
    - "bookmark" has a `cursor` for everything so far, which `watch` takes as `since`.
    - "reset" means: forget all keys. Those that exist follow as changes.
    """

    kind: Literal["change", "delete", "bookmark", "reset"]
    key: Key | None = None
    entry: Entry | None = None
    cursor: str | None = None


@dataclass(frozen=True)
class Scored:
    """A member of a sorted set."""

    member: str
    score: float
    # The number of members before it. Only `rank` and `ranks` tell it.
    rank: int | None = None


@dataclass(frozen=True)
class Item:
    """An item of a list, or an entry of a stream, whose value is a dict of its fields."""

    id: str
    value: Any


class Edit:
    """Changes to the fields of a map, which `Bucket.edit` applies together."""

    def __init__(self) -> None:
        self.ops: list[dict[str, object]] = []

    def put(
        self, path: Path, value: object, *, type: Literal["multi"] | None = None, raw: bool = False
    ) -> "Edit":
        """Sets a register or a multi to a JSON value.

        With `raw`, a str is stored as text and bytes unchanged, as the clients of Redis store them.
        So is `{"base64": …}`, the form in which a map's value has bytes.
        """
        if raw and isinstance(value, dict) and value.keys() == {"base64"}:
            value = base64.b64decode(value["base64"], validate=True)
        return self._add(path, op="set", type=type, **(to_item(value) if raw else {"value": value}))

    def delete(self, path: Path) -> "Edit":
        """Removes a field and everything below it."""
        return self._add(path, op="remove")

    def increment(self, path: Path, by: int = 1) -> "Edit":
        """Adds to a counter."""
        return self._add(path, op="increment", by=integer(by))

    def reset(self, path: Path) -> "Edit":
        """Sets a counter to 0."""
        return self._add(path, op="reset")

    def add(self, path: Path, members: Iterable[str]) -> "Edit":
        """Adds members to a set."""
        return self._add(path, op="add", members=member_list(members))

    def remove(self, path: Path, members: Iterable[str]) -> "Edit":
        """Removes members from a set."""
        return self._add(path, op="remove", members=member_list(members))

    def clear(self, path: Path) -> "Edit":
        """Empties a set."""
        return self._add(path, op="clear")

    def enable(self, path: Path) -> "Edit":
        """Turns a flag on."""
        return self._add(path, op="enable")

    def disable(self, path: Path) -> "Edit":
        """Turns a flag off."""
        return self._add(path, op="disable")

    def observe(self, path: Path, number: int, *, type: Extremum | None = None) -> "Edit":
        """Offers a number to a maximum or minimum. A new field is a "max" by default."""
        return self._add(path, op="observe", value=integer(number), type=type)

    def _add(self, path: Path, type: str | None = None, **op: object) -> "Edit":
        self.ops.append({"path": names(path), **op, **({"type": type} if type else {})})
        return self


def names(path: Path) -> list[str]:
    """Returns the names in a path."""
    listed = list(path) if isinstance(path, list | tuple) else [path]
    if not all(isinstance(name, str) for name in listed):
        raise TypeError(f"invalid path {path!r}: use a str or a list of str")
    return [str(name) for name in listed]


def steps(path: Place) -> list[str | int]:
    """Returns the names and indexes in a path."""
    listed: list[Any] = list(path) if isinstance(path, list | tuple) else [path]
    if not all(isinstance(step, str | int) and not isinstance(step, bool) for step in listed):
        raise TypeError(f"invalid path {path!r}: use a str, an int or a list of them")
    return listed


def member_list(members: Iterable[str]) -> list[str]:
    """Returns members as a list. One string is refused, because its letters would be taken."""
    if isinstance(members, str | bytes):
        raise TypeError(f"invalid members {members!r}: use a list of str")
    return list(members)


def integer(number: int) -> int:
    """Returns a number if it is an int. A large float has been rounded already."""
    if isinstance(number, bool) or not isinstance(number, int):
        raise TypeError(f"invalid number {number!r}: use an int")
    return number


def check_kind(key: Key, value: object, kind: type[Any]) -> None:
    """Refuses a value that is not of a class. A `TypedDict` is a dict, and `list[str]` a list."""
    outer = get_origin(kind) or kind
    if hasattr(outer, "__required_keys__"):
        outer = dict
    # For a type checker, an int is a float too.
    if not isinstance(value, (int, float) if outer is float else outer):
        raise TypeError(f"the key {key!r} has a value of {type(value)}, not of {kind}")


def to_score(number: float) -> float | str:
    """Returns a score as JSON holds it: an infinity is a string."""
    if isinstance(number, bool) or not isinstance(number, int | float):
        raise TypeError(f"invalid score {number!r}: use a float")
    if math.isnan(number):
        raise ValueError("invalid score nan: use a number or an infinity")
    return float(number) if math.isfinite(number) else str(number)


def from_scored(listed: Iterable[Mapping[str, Any]]) -> list[Scored]:
    """Returns the members of a sorted set in an answer."""
    return [Scored(it["member"], float(it["score"]), it.get("rank")) for it in listed]


def to_body(value: object) -> tuple[bytes, str]:
    """Returns the bytes and the content type with which a value is stored."""
    if isinstance(value, str):
        return value.encode(), "text/plain; charset=utf-8"
    if isinstance(value, bytes | bytearray | memoryview):
        return bytes(value), "application/octet-stream"
    return encode(value), "application/json"


def to_item(value: object) -> dict[str, object]:
    """Returns the fields of an operation that stores an item, with the types of `to_body`."""
    if isinstance(value, str | bytes | bytearray | memoryview):
        return {"value": to_text(value), "content_type": to_body(value)[1]}
    return {"value": value}


def to_text(value: object) -> object:
    """Returns bytes in the form that JSON holds, and anything else as it is."""
    if isinstance(value, bytes | bytearray | memoryview):
        return {"base64": base64.b64encode(value).decode()}
    return value


def from_item(listed: Mapping[str, Any]) -> Item:
    """Returns an item or an entry in an answer."""
    if "fields" not in listed:
        content_type = listed.get("content_type", "application/json")
        return Item(listed["id"], _embedded(listed["value"], content_type))
    fields = listed["fields"].items()
    return Item(listed["id"], {name: _embedded(value, "text/plain") for name, value in fields})


def from_body(body: bytes, content_type: str, decimals: bool = False) -> Any:
    """Returns a stored value as JSON or text if it is valid as such, and otherwise as bytes."""
    if _is_json(content_type):
        with suppress(ValueError):
            return decode(body, decimals)
    if _is_json(content_type) or content_type.lower().startswith("text/"):
        with suppress(UnicodeDecodeError):
            return body.decode()
    return body


def from_answer(key: Key, answer: Answer, value: Any) -> Entry:
    """Returns the entry for the answer to a read."""
    headers = answer.headers
    kind = headers.get("Meridian-Type", "register")
    is_single = kind in ("register", "multi") and "Meridian-Siblings" not in headers
    expires_in = headers.get("Meridian-Expires-In")
    if kind == "sorted" and isinstance(value, list):
        value = [Scored(it.member, it.score) for it in from_scored(value)]
    return Entry(
        key,
        [value] if kind == "multi" and is_single else value,
        kind,
        content_type=headers.get("Content-Type") if is_single else None,
        expires_in=None if expires_in is None else int(expires_in) / 1000,
        revision=answer.revision() if "Meridian-Revision" in headers else None,
        context=headers.get("Meridian-Context"),
    )


def from_listing(listed: Mapping[str, Any]) -> Entry:
    """Returns the entry for a key in a listing or a watch."""
    value: Any = listed.get("value")
    content_type = listed.get("content_type")
    if "value" in listed and content_type is not None:
        value = _embedded(value, content_type)
        if listed["type"] == "multi":
            value = [value]
    elif "value" in listed and listed["type"] == "sorted":
        value = from_scored(value)
    return Entry(
        listed_key(listed),
        value,
        listed["type"],
        content_type=content_type,
        expires_in=listed["expires_in"] / 1000 if "expires_in" in listed else None,
        revision=listed.get("revision"),
        has_value="value" in listed,
    )


def listed_key(listed: Mapping[str, Any]) -> Key:
    """Returns the key of an entry in a listing or a watch."""
    return str(listed["key"]) if "key" in listed else _unbase64(listed["key64"])


def _embedded(value: Any, content_type: str) -> Any:
    if _is_json(content_type):
        return value
    body = value.encode() if isinstance(value, str) else _unbase64(value["base64"])
    return from_body(body, content_type)


def _is_json(content_type: str) -> bool:
    return content_type.partition(";")[0].strip().lower().endswith(("/json", "+json"))


def _unbase64(text: str) -> bytes:
    """Decodes either alphabet, with or without padding."""
    return base64.urlsafe_b64decode(text + "=" * (-len(text) % 4))
