"""Many operations in one request."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any, Literal

from .base import MISSING, check_options, level_query, query_text
from .recipes.client import (
    BaseClient,
    MeridianError,
    Session,
    base64url,
    check_bucket,
    duration,
    encode,
)
from .values import (
    Edit,
    Entry,
    Key,
    Level,
    from_listing,
    integer,
    member_list,
    to_item,
    to_score,
    to_text,
)


@dataclass(frozen=True)
class Result:
    """The result of one operation of a batch."""

    # The value that the call of the same name returns. It is None after an error.
    value: Any = None
    # The entry that a `get` has found.
    entry: Entry | None = None
    error: MeridianError | None = None


class Batch:
    """Operations for `Client.batch`. Each takes a bucket, and then what the bucket's call takes."""

    def __init__(self) -> None:
        self.ops: list[dict[str, object]] = []
        # For each operation: its key, and a function that converts the value in its answer.
        self._readers: list[tuple[Key, Callable[[Any], object] | None]] = []

    def get(self, bucket: str, key: Key, *, if_revision: int | None = None) -> "Batch":
        """Reads a key. A missing key has the value None, and is no error."""
        return self._add(bucket, key, {"get": True}, **_condition(if_revision))

    def put(
        self,
        bucket: str,
        key: Key,
        value: object,
        *,
        ttl: float | None = None,
        initial_ttl: float | None = None,
        type: Literal["register", "multi"] | None = None,
        context: str | None = None,
        overwrite: bool = False,
        if_revision: int | None = None,
        if_absent: bool = False,
    ) -> "Batch":
        """Stores a str as text, bytes as they are, and anything else as JSON."""
        op = to_item(value)
        op["put"] = op.pop("value")
        options = {
            "type": type,
            "context": context,
            "overwrite": overwrite or None,
            **_condition(if_revision, if_absent),
        }
        return self._add(bucket, key, op, None, ttl, initial_ttl, **options)

    def delete(
        self, bucket: str, key: Key, *, context: str | None = None, if_revision: int | None = None
    ) -> "Batch":
        """Deletes a key of any type."""
        return self._add(bucket, key, {"delete": True}, context=context, **_condition(if_revision))

    def increment(
        self,
        bucket: str,
        key: Key,
        by: int = 1,
        *,
        ttl: float | None = None,
        initial_ttl: float | None = None,
        type: Literal["counter"] | None = None,
    ) -> "Batch":
        """Adds to a counter. With its `type`, the batch can be repeated at any endpoint."""
        op = {"op": "increment", "by": integer(by)}
        return self._add(bucket, key, op, int, ttl, initial_ttl, type=type)

    def increment_bounded(self, bucket: str, key: Key, by: int) -> "Batch":
        """Adds to a counter that refuses to go below zero."""
        return self._add(bucket, key, {"op": "increment", "by": integer(by)}, int, type="bounded")

    def add(self, bucket: str, key: Key, members: Iterable[str]) -> "Batch":
        """Adds members to a set."""
        op = {"op": "add", "members": member_list(members)}
        return self._add(bucket, key, op, lambda value: value["added"])

    def remove(self, bucket: str, key: Key, members: Iterable[str]) -> "Batch":
        """Removes members from a set or a sorted set."""
        op = {"op": "remove", "members": member_list(members)}
        return self._add(bucket, key, op, lambda value: value["removed"])

    def score(self, bucket: str, key: Key, member: str, score: float) -> "Batch":
        """Gives a member of a sorted set a score."""
        op = {"op": "score", "member": member, "value": to_score(score)}
        return self._add(bucket, key, op, float)

    def push(self, bucket: str, key: Key, value: object, *, front: bool = False) -> "Batch":
        """Adds an item to a list, or to a queue in a strong bucket."""
        op = {"op": "push", **to_item(value)}
        return self._add(bucket, key, op, _id, end="front" if front else None)

    def append(self, bucket: str, key: Key, fields: Mapping[str, str | bytes | float]) -> "Batch":
        """Adds an entry to a stream."""
        op = {"op": "append", "fields": {name: to_text(value) for name, value in fields.items()}}
        return self._add(bucket, key, op, _id)

    def merge(self, bucket: str, key: Key, patch: object) -> "Batch":
        """Applies a merge patch to a document."""
        return self._add(bucket, key, {"op": "merge", "value": patch})

    def update(
        self, bucket: str, key: Key, before: object, after: object, *, id: str | None = None
    ) -> "Batch":
        """Writes the differences between two values of a document. None is a missing document.

        It fails with `condition_failed` if a place that differs no longer equals `before`.
        """
        sides = {"from": before, "to": after, "id": id}
        return self._add(bucket, key, {"op": "update"}, **sides)

    def edit(self, bucket: str, key: Key, edit: Edit) -> "Batch":
        """Changes the fields of a map."""
        if not isinstance(edit, Edit):
            raise TypeError("invalid edit: use Edit().put(field, value)")
        return self._add(bucket, key, {"ops": list(edit.ops)})

    def operation(self, bucket: str, key: Key, fields: Mapping[str, object]) -> "Batch":
        """Adds any write in the form of the HTTP API. Its value is the JSON of the answer."""
        return self._add(bucket, key, fields, lambda value: value)

    def _add(
        self,
        bucket: str,
        key: Key,
        op: Mapping[str, object],
        convert: Callable[[Any], object] | None = None,
        ttl: float | None = None,
        initial_ttl: float | None = None,
        /,
        **options: object,
    ) -> "Batch":
        times = {"ttl": ttl, "initial_ttl": initial_ttl}
        options |= {name: duration(time) for name, time in times.items() if time is not None}
        given = {name: value for name, value in options.items() if value is not None}
        self.ops.append({**op, **given, "bucket": check_bucket(bucket), "key64": base64url(key)})
        self._readers.append((key, convert))
        return self


async def send(
    client: BaseClient,
    batch: Batch,
    atomic: bool,
    level: Level,
    session: Session | None,
    decimals: bool,
) -> list[Result]:
    """Does the work of `Client.batch`."""
    if not isinstance(batch, Batch):
        raise TypeError("invalid batch: use Batch().put(bucket, key, value)")
    check_options(level, session)
    # The caller may add to the batch while the call runs.
    ops, readers = list(batch.ops), list(batch._readers)
    target = f"/v1/batch?{query_text(level_query(client, level))}"
    answer = await client.call_in(session, "POST", target, encode({"atomic": atomic, "ops": ops}))
    assert answer.attempts, "the answer of a call has its attempts"
    body = answer.confirmed().value(decimals=decimals)
    results = []
    for op, (key, convert), result in zip(ops, readers, body["results"], strict=True):
        if "get" in op and result.get("code") in MISSING:
            results.append(Result())
        elif "code" in result:
            error = _error(result)
            # An earlier attempt may have applied a write that the last one has refused.
            results.append(Result(error=error if "get" in op else answer.attempts.explain(error)))
        elif "get" in op:
            entry = from_listing({**result, "key": ""})
            entry = replace(entry, key=key, context=result.get("context"))
            results.append(Result(entry.value, entry))
        elif "put" in op:
            results.append(Result(body.get("revision")))
        else:
            results.append(
                Result(convert(result["value"]) if convert and "value" in result else None)
            )
    return results


def _condition(revision: int | None, is_absent: bool = False) -> dict[str, object]:
    return {
        "if_match": None if revision is None else integer(revision),
        "if_none_match": "*" if is_absent else None,
    }


def _id(value: Mapping[str, Any]) -> object:
    """Returns the id of a new element, or the key of a new item of a queue."""
    return value.get("id") or value.get("key")


def _error(result: Mapping[str, Any]) -> MeridianError:
    detail = result.get("detail", f"status {result['status']}")
    outcome = result.get("outcome", "not_applied")
    return MeridianError(result["code"], detail, outcome, result.get("retryable", False))
