"""The client for programs without asyncio."""

import functools
import math
from collections.abc import AsyncGenerator, Awaitable, Callable, Generator
from contextlib import AbstractContextManager
from typing import Any, ParamSpec, TypeVar, overload

from .base import BaseBucket
from .batch import Batch, Result, send
from .calls import Calls
from .recipes import client as base
from .recipes.client import Session, finish, iterate
from .recipes.lock import Lock, lock
from .values import Key, Level, Place

P = ParamSpec("P")
T = TypeVar("T")


class Client(base.Client):
    """A client that threads can share. It uses the first endpoint that is ready.

    A call gives up after `timeout` seconds. `tls` can name your own certificate authority:
    `ssl.create_default_context(cafile="ca.pem")`. The child of a fork can use the client too.
    """

    def bucket(
        self,
        name: str,
        *,
        level: Level = "local",
        session: Session | None = None,
        decimals: bool = False,
    ) -> "Bucket":
        """Returns a bucket whose calls have this level and belong to this session.

        With `decimals`, numbers with a fraction or an exponent are read as `Decimal`.
        """
        return Bucket(self, name, level, session, decimals)

    def batch(
        self,
        batch: Batch,
        *,
        atomic: bool = False,
        level: Level = "local",
        session: Session | None = None,
        decimals: bool = False,
    ) -> list[Result]:
        """Sends operations in one request, and returns a result or an error for each.

        With `atomic`, all apply or the call fails. Only such a batch takes a level above "local".
        """
        return finish(send(self, batch, atomic, level, session, decimals))

    def placements(self) -> list[dict[str, Any]]:
        """Returns the placements, as `GET /v1/cluster/placements` does."""
        return list(self.request("GET", "/v1/cluster/placements").value()["placements"])

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def _blocking(call: Callable[P, Awaitable[T]]) -> Callable[P, T]:
    @functools.wraps(call)
    def run(*args: P.args, **kwargs: P.kwargs) -> T:
        return finish(call(*args, **kwargs))

    return run


def _iterating(call: Callable[P, AsyncGenerator[T, None]]) -> Callable[P, Generator[T, None, None]]:
    @functools.wraps(call)
    def run(*args: P.args, **kwargs: P.kwargs) -> Generator[T, None, None]:
        return iterate(call(*args, **kwargs))

    return run


class Bucket(BaseBucket):
    """The keys of one bucket."""

    client: Client

    @overload
    def get(self, key: Key, *, path: Place = ()) -> Any: ...
    @overload
    def get(self, key: Key, kind: type[T], *, path: Place = ()) -> T | None: ...
    def get(self, key: Key, kind: type[Any] | None = None, *, path: Place = ()) -> Any:
        """Returns the value of a key or of a map's field, or None if there is none.

        With `kind`, a value of another class is a `TypeError`. Its contents are not checked.
        """
        return finish(self._get(key, kind, path))

    read = _blocking(Calls.read)
    put = _blocking(Calls.put)
    delete = _blocking(Calls.delete)
    expire = _blocking(Calls.expire)
    persist = _blocking(Calls.persist)
    increment = _blocking(Calls.increment)
    reset = _blocking(Calls.reset)
    add = _blocking(Calls.add)
    add_distinct = _blocking(Calls.add_distinct)
    remove = _blocking(Calls.remove)
    clear = _blocking(Calls.clear)
    contains = _blocking(Calls.contains)
    score = _blocking(Calls.score)
    add_score = _blocking(Calls.add_score)
    rank = _blocking(Calls.rank)
    ranks = _blocking(Calls.ranks)
    push = _blocking(Calls.push)
    pop = _blocking(Calls.pop)
    replace = _blocking(Calls.replace)
    discard = _blocking(Calls.discard)
    trim = _blocking(Calls.trim)
    append = _blocking(Calls.append)
    items = _blocking(Calls.items)
    increment_bounded = _blocking(Calls.increment_bounded)
    update = _blocking(Calls.update)
    merge = _blocking(Calls.merge)
    json_set = _blocking(Calls.json_set)
    json_remove = _blocking(Calls.json_remove)
    json_increment = _blocking(Calls.json_increment)
    json_push = _blocking(Calls.json_push)
    enable = _blocking(Calls.enable)
    disable = _blocking(Calls.disable)
    observe = _blocking(Calls.observe)
    edit = _blocking(Calls.edit)
    entries = _iterating(Calls.entries)
    watch = _iterating(Calls.watch)

    def lock(
        self, key: Key, *, value: object = "", ttl: float = 15, wait: float = math.inf
    ) -> AbstractContextManager[Lock]:
        """Holds a lock in a strong bucket. It outlasts a program that has died by `ttl` seconds.

        Fails with `lock_held` if another holds it for all of `wait`, and with `lock_lost` at the
        end of the block if the lease was lost meanwhile.
        """
        return lock(self.client, self.name, key, value=value, ttl=ttl, wait=wait)
