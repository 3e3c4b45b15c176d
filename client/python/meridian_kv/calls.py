"""The calls of a bucket, which the blocking client and the one for asyncio share."""

from collections.abc import AsyncGenerator, Iterable
from contextlib import aclosing
from typing import Any, Literal, TypeVar, overload

from .base import PAGE_MAX, BaseBucket
from .documents import DocumentCalls
from .elements import ElementCalls
from .recipes.client import duration
from .recipes.config import follow
from .values import (
    Edit,
    Entry,
    Event,
    Extremum,
    Key,
    Place,
    Scored,
    from_listing,
    from_scored,
    integer,
    listed_key,
    member_list,
    to_body,
    to_score,
)

T = TypeVar("T")


class Calls(ElementCalls, DocumentCalls):
    """The calls as coroutines. Their `self` is a `BaseBucket`, so the blocking one can wrap them.

    `ttl` lets the key expire after so many seconds. `initial_ttl` does that only if the write
    creates the key. With the `context` of a read, a write removes only what that read has seen.
    """

    @overload
    async def get(self: BaseBucket, key: Key, *, path: Place = ()) -> Any: ...
    @overload
    async def get(self: BaseBucket, key: Key, kind: type[T], *, path: Place = ()) -> T | None: ...
    async def get(
        self: BaseBucket, key: Key, kind: type[Any] | None = None, *, path: Place = ()
    ) -> Any:
        """Returns the value of a key or of a map's field, or None if there is none.

        With `kind`, a value of another class is a `TypeError`. Its contents are not checked.
        """
        return await self._get(key, kind, path)

    async def read(
        self: BaseBucket,
        key: Key,
        *,
        path: Place = (),
        type: str | None = None,
        max_staleness: float | None = None,
        stale: bool = False,
    ) -> Entry | None:
        """Returns a value with its type, context, revision and expiry, or None.

        `type` chooses one of a key's several types. `stale` reads a strong key without a majority.
        """
        query = {"type": type, "max_staleness": max_staleness, "stale": stale or None}
        return await self._read(key, path, **query)

    async def put(
        self: BaseBucket,
        key: Key,
        value: object,
        *,
        ttl: float | None = None,
        initial_ttl: float | None = None,
        content_type: str | None = None,
        type: Literal["register", "multi"] | None = None,
        context: str | None = None,
        overwrite: bool = False,
        if_revision: int | None = None,
        if_absent: bool = False,
    ) -> int | None:
        """Stores a str as text, bytes as they are, and anything else as JSON.

        A multi that has a value needs a `context`, or `overwrite`. Only strong keys take
        conditions, and return their new revision.
        """
        body, usual_type = to_body(value)
        query = {"ttl": ttl, "initial_ttl": initial_ttl, "overwrite": overwrite or None}
        headers = {
            "Content-Type": content_type or usual_type,
            "Meridian-Context": context,
            "If-Match": _tag(if_revision),
            "If-None-Match": "*" if if_absent else None,
        }
        answer = await self._send("PUT", {"key64": key, "type": type, **query}, body, headers)
        return answer.revision() if "Meridian-Revision" in answer.headers else None

    async def delete(
        self: BaseBucket, key: Key, *, context: str | None = None, if_revision: int | None = None
    ) -> None:
        """Deletes a key of any type. A missing key is no error."""
        headers = {"Meridian-Context": context, "If-Match": _tag(if_revision)}
        await self._send("DELETE", {"key64": key}, None, headers)

    async def expire(self: BaseBucket, key: Key, ttl: float) -> bool:
        """Lets a key expire after `ttl` seconds. Returns False if there is no such key."""
        return await self._set_expiry(key, {"op": "expire", "ttl": duration(ttl)})

    async def persist(self: BaseBucket, key: Key) -> bool:
        """Keeps a key from expiring. Returns False if there is no such key."""
        return await self._set_expiry(key, {"op": "persist"})

    async def increment(
        self: BaseBucket,
        key: Key,
        by: int = 1,
        *,
        ttl: float | None = None,
        initial_ttl: float | None = None,
    ) -> int:
        """Adds to a counter, and returns its new value."""
        op = {"op": "increment", "by": integer(by)}
        return int((await self._post(key, op, ttl=ttl, initial_ttl=initial_ttl)).value())

    async def increment_bounded(self: BaseBucket, key: Key, by: int) -> int:
        """Adds to a counter that refuses to go below zero, and returns its new value.

        A negative `by` can fail with `insufficient` or `rights_unreachable`.
        """
        op = {"op": "increment", "by": integer(by)}
        return int((await self._post(key, op, type="bounded")).value())

    async def reset(self: BaseBucket, key: Key, *, context: str | None = None) -> None:
        """Sets a counter to 0."""
        await self._post(key, {"op": "reset"}, context)

    async def add(
        self: BaseBucket,
        key: Key,
        members: Iterable[str],
        *,
        ttl: float | None = None,
        initial_ttl: float | None = None,
    ) -> int:
        """Adds up to 1,000 members to a set. Returns the number of new ones."""
        op = {"op": "add", "members": member_list(members)}
        return int((await self._post(key, op, ttl=ttl, initial_ttl=initial_ttl)).value()["added"])

    async def add_distinct(
        self: BaseBucket,
        key: Key,
        members: Iterable[str],
        *,
        ttl: float | None = None,
        initial_ttl: float | None = None,
    ) -> int:
        """Counts up to 1,000 members. Returns the estimated number of all different ones."""
        op = {"op": "add", "members": member_list(members)}
        answer = await self._post(key, op, type="distinct", ttl=ttl, initial_ttl=initial_ttl)
        return int(answer.value())

    async def remove(
        self: BaseBucket, key: Key, members: Iterable[str], *, context: str | None = None
    ) -> int:
        """Removes up to 1,000 members from a set or sorted set. Returns how many it had."""
        op = {"op": "remove", "members": member_list(members)}
        return int((await self._post(key, op, context)).value()["removed"])

    async def clear(self: BaseBucket, key: Key, *, context: str | None = None) -> None:
        """Empties a set, a sorted set or a list."""
        await self._post(key, {"op": "clear"}, context)

    async def contains(self: BaseBucket, key: Key, member: str, *, path: Place = ()) -> bool:
        """Returns True if a set has the member."""
        if not isinstance(member, str):
            raise TypeError(f"invalid member {member!r}: use a str")
        entry = await self._read(key, path, contains=member)
        return entry is not None and entry.value is True

    async def score(
        self: BaseBucket,
        key: Key,
        member: str,
        score: float,
        *,
        keep: Literal["highest", "lowest"] | None = None,
        ttl: float | None = None,
        initial_ttl: float | None = None,
    ) -> float:
        """Gives a member of a sorted set a score, unless `keep` prefers its own. Returns it."""
        op = {"op": "score", "member": member, "value": to_score(score)}
        op |= {"keep": keep} if keep else {}
        return float((await self._post(key, op, ttl=ttl, initial_ttl=initial_ttl)).value())

    async def add_score(
        self: BaseBucket,
        key: Key,
        member: str,
        by: float = 1,
        *,
        ttl: float | None = None,
        initial_ttl: float | None = None,
    ) -> float:
        """Adds to the score of a member, and returns the new one."""
        op = {"op": "increment", "member": member, "by": to_score(by)}
        return float((await self._post(key, op, ttl=ttl, initial_ttl=initial_ttl)).value())

    async def rank(
        self: BaseBucket, key: Key, member: str, *, reverse: bool = False
    ) -> Scored | None:
        """Returns a member's score and rank, or None. With `reverse`, the highest has rank 0."""
        if not isinstance(member, str):
            raise TypeError(f"invalid member {member!r}: use a str")
        entry = await self._read(key, (), member=member, order="desc" if reverse else "asc")
        return (
            from_scored([{"member": member, **entry.value}])[0] if entry and entry.value else None
        )

    async def ranks(
        self: BaseBucket,
        key: Key,
        *,
        reverse: bool = False,
        min: float | None = None,
        max: float | None = None,
        offset: int = 0,
        limit: int = 100,
    ) -> list[Scored]:
        """Returns up to `limit` members with scores from `min` to `max`, the lowest first."""
        query = {"order": "desc" if reverse else "asc", "min": min, "max": max, "offset": offset}
        found: list[Scored] = []
        cursor = None
        while (left := limit - len(found)) > 0:
            size = left if left < PAGE_MAX else PAGE_MAX
            entry = await self._read(key, (), **query, type="sorted", limit=size, cursor=cursor)
            found += from_scored(entry.value["members"]) if entry else []
            if not (cursor := entry and entry.value.get("next")):
                break
        return found

    async def enable(
        self: BaseBucket, key: Key, *, ttl: float | None = None, initial_ttl: float | None = None
    ) -> None:
        """Turns a flag on."""
        await self._post(key, {"op": "enable"}, ttl=ttl, initial_ttl=initial_ttl)

    async def disable(self: BaseBucket, key: Key, *, context: str | None = None) -> None:
        """Turns a flag off."""
        await self._post(key, {"op": "disable"}, context)

    async def observe(
        self: BaseBucket,
        key: Key,
        number: int,
        *,
        type: Extremum | None = None,
        ttl: float | None = None,
        initial_ttl: float | None = None,
    ) -> int:
        """Offers a number, and returns the highest so far, or the lowest if the key is a "min"."""
        op = {"op": "observe", "value": integer(number)}
        return int((await self._post(key, op, type=type, ttl=ttl, initial_ttl=initial_ttl)).value())

    async def edit(
        self: BaseBucket,
        key: Key,
        edit: Edit,
        *,
        ttl: float | None = None,
        initial_ttl: float | None = None,
        context: str | None = None,
        overwrite: bool = False,
    ) -> None:
        """Changes the fields of a map, all together."""
        if not isinstance(edit, Edit):
            raise TypeError("invalid edit: use Edit().put(field, value)")
        query = {"ttl": ttl, "initial_ttl": initial_ttl, "overwrite": overwrite or None}
        await self._post(key, {"ops": edit.ops}, context, **query)

    async def entries(
        self: BaseBucket,
        prefix: Key = "",
        *,
        start: Key | None = None,
        end: Key | None = None,
        reverse: bool = False,
        values: bool = True,
    ) -> AsyncGenerator[Entry, None]:
        """Yields the keys from `start` to before `end` in byte order. This is not a snapshot."""
        bounds = {"prefix64": prefix, "start64": start, "end64": end}
        query = {**bounds, "reverse": reverse, "values": values, "limit": PAGE_MAX}
        # A listing has no level, also in a bucket that has one.
        query["consistency"] = None
        while True:
            page = (await self._send("GET", query)).value(decimals=self.decimals)
            for listed in page["keys"]:
                yield from_listing(listed)
            if "next" not in page:
                return
            query["cursor"] = page["next"]

    async def watch(
        self: BaseBucket, prefix: Key = "", *, since: str | int = "now"
    ) -> AsyncGenerator[Event, None]:
        """Yields changes without end, and resumes at another node if one fails.

        `since` is "now", "start" for all keys first, a cursor, or a revision. "now" is the time of
        the first event, which is a bookmark.
        """
        followed = follow(self.client, self.name, prefix, str(since), self.decimals)
        async with aclosing(followed) as events:
            async for kind, content in events:
                if kind == "bookmark":
                    yield Event("bookmark", cursor=content)
                elif kind == "reset":
                    yield Event("reset")
                elif content.get("deleted"):
                    yield Event("delete", listed_key(content))
                else:
                    yield Event("change", listed_key(content), from_listing(content))


def _tag(revision: int | None) -> str | None:
    return None if revision is None else f'"{integer(revision)}"'
