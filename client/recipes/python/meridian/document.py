"""The update of a JSON document: a read, a change by the caller, and a write of the differences.

`shopping_cart.py` shows how to use it.
"""

import inspect
import random
import time
from collections.abc import Awaitable, Callable
from decimal import Decimal
from typing import Any

from .client import BaseClient, MeridianError, Session, encode

# The result of a read that finds nothing. None is the JSON value null.
ABSENT: Any = object()


async def update(
    client: BaseClient,
    session: Session | None,
    read: Callable[[Session | None], Awaitable[Any]],
    write: Callable[[Session | None, dict[str, Any]], Awaitable[object]],
    change: Callable[[Any], Any],
    decimals: bool = False,
) -> Any:
    """Applies `change` at most once, and returns the new value.

    `read` returns the value with its fractions as `Decimal`, or `ABSENT`. `write` sends an
    operation, to which it may add `path` and `id`.
    """
    deadline = time.monotonic() + client.timeout
    pause_max = 0.01
    while True:
        stored = await read(session)
        value, exact = await _apply(change, None if stored is ABSENT else stored, decimals)
        if encode(exact) == encode(None if stored is ABSENT else stored):
            return value
        before = {} if stored is ABSENT else {"from": stored}
        try:
            await write(session, {"op": "update", **before, "to": exact})
        except MeridianError as error:
            pause = pause_max * random.uniform(0.5, 1)
            # After another outcome, an earlier copy of the write may count, now or later.
            is_refused = error.code == "condition_failed" and error.outcome == "not_applied"
            if not is_refused or time.monotonic() + pause >= deadline:
                raise
        else:
            return value
        # The read and the write may have reached different nodes. In a session, each of them first
        # fetches what the other has shown.
        session = session or Session()
        await client.pause(pause)
        pause_max = min(2 * pause_max, 0.64)


async def _apply(change: Callable[[Any], Any], stored: Any, decimals: bool) -> tuple[Any, Any]:
    """Runs `change` on a copy. Returns its result, and the same with the stored digits."""
    # Each float by its identity, which it keeps wherever `change` moves it.
    floats: dict[int, tuple[float, Decimal]] = {}

    def show(leaf: Any) -> Any:
        if decimals or not isinstance(leaf, Decimal):
            return leaf
        number = float(leaf)
        floats[id(number)] = number, leaf
        return number

    def restore(leaf: Any) -> Any:
        return floats[id(leaf)][1] if id(leaf) in floats else leaf

    argument = _copy(stored, show)
    result = change(argument)
    if inspect.isawaitable(result):
        result = await result
    if result is None or result is argument:
        return argument, _copy(argument, restore)
    # Otherwise `lambda cart: cart["items"].pop()` would replace the cart with the item.
    if encode(_copy(argument, restore)) != encode(stored):
        raise TypeError("invalid change: it must change its argument or return a value, not both")
    return result, _copy(result, restore)


def _copy(value: Any, convert: Callable[[Any], Any]) -> Any:
    if isinstance(value, dict):
        return {name: _copy(member, convert) for name, member in value.items()}
    if isinstance(value, list | tuple):
        return [_copy(item, convert) for item in value]
    return convert(value)
