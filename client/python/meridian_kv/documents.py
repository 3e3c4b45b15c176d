"""The calls on JSON documents."""

from collections.abc import Callable
from decimal import Decimal
from typing import Any

from .base import BaseBucket
from .recipes.client import Session, duration
from .recipes.document import ABSENT, update
from .values import Key, Place, steps


class DocumentCalls(BaseBucket):
    """A part of `Calls`. A step of a path is the name of a member, or an index like 0 or -1.

    Writes create the document, and the objects on their path.
    """

    async def update(
        self: BaseBucket,
        key: Key,
        change: Callable[[Any], Any],
        *,
        path: Place = (),
        id: str | None = None,
        ttl: float | None = None,
        initial_ttl: float | None = None,
    ) -> Any:
        """Reads a document, lets `change` edit it, and writes the differences. Returns the result.

        `change` gets the value at `path`, or None. It changes that in place, or returns a new one.
        If another write has changed one of the same places, it runs again. `id` names the member
        that identifies the items of arrays, in place of "id".
        """
        fields = {"path": steps(path), **({} if id is None else {"id": id})}
        has_written = False

        def exact(session: Session | None) -> BaseBucket:
            return BaseBucket(self.client, self.name, self.level, session, decimals=True)

        async def read(session: Session | None) -> Any:
            entry = await exact(session)._read(key, path, type="json")
            return entry.value if entry else ABSENT

        async def write(session: Session | None, op: dict[str, Any]) -> None:
            nonlocal has_written
            await exact(session)._post(key, {**op, **fields}, ttl=ttl, initial_ttl=initial_ttl)
            has_written = True

        value = await update(self.client, self.session, read, write, change, self.decimals)
        # An update without a difference sends nothing, but the caller counts on the new time.
        if not has_written and ttl is not None:
            await self._set_expiry(key, {"op": "expire", "ttl": duration(ttl)})
        return value

    async def merge(
        self: BaseBucket,
        key: Key,
        patch: object,
        *,
        ttl: float | None = None,
        initial_ttl: float | None = None,
    ) -> None:
        """Applies a merge patch (RFC 7396): dicts merge, None removes, and other values replace."""
        await self._post(key, {"op": "merge", "value": patch}, ttl=ttl, initial_ttl=initial_ttl)

    async def json_set(
        self: BaseBucket,
        key: Key,
        path: Place,
        value: object,
        *,
        ttl: float | None = None,
        initial_ttl: float | None = None,
    ) -> None:
        """Replaces the value at a path. The empty list names the whole document."""
        op = _operation("set", path, value=value)
        await self._post(key, op, ttl=ttl, initial_ttl=initial_ttl)

    async def json_remove(
        self: BaseBucket, key: Key, path: Place, *, context: str | None = None
    ) -> None:
        """Removes a member or an item, if it exists."""
        await self._post(key, _operation("remove", path), context)

    async def json_increment(
        self: BaseBucket, key: Key, path: Place, by: float | Decimal = 1
    ) -> None:
        """Adds to a number, or to 0. Concurrent increments add up."""
        if isinstance(by, bool) or not isinstance(by, int | float | Decimal):
            raise TypeError(f"invalid number {by!r}: use an int, a float or a Decimal")
        await self._post(key, _operation("increment", path, by=by))

    async def json_push(self: BaseBucket, key: Key, path: Place, value: object) -> None:
        """Appends to an array."""
        await self._post(key, _operation("push", path, value=value))


def _operation(name: str, path: Place, **rest: object) -> dict[str, object]:
    return {"op": name, "type": "json", "path": steps(path), **rest}
