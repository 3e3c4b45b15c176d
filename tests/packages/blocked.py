"""Lets the same tests use the client for asyncio, whose event loop runs in another thread."""

import asyncio
import inspect
import threading

from meridian_kv import aio

LOOP = asyncio.new_event_loop()
threading.Thread(target=LOOP.run_forever, daemon=True).start()


def wait(awaitable):
    async def run():
        return await awaitable

    return wrap(asyncio.run_coroutine_threadsafe(run(), LOOP).result())


def wrap(value):
    if inspect.iscoroutine(value):
        return wait(value)
    if inspect.isasyncgen(value):
        return items(value)
    is_client = isinstance(value, aio.Bucket | aio.Lock | aio.Lease)
    return Blocked(value) if is_client or hasattr(value, "__aenter__") else value


def items(generator):
    try:
        while (item := wait(anext(generator, None))) is not None:
            yield item
    finally:
        wait(generator.aclose())


class Blocked:
    """An object of `meridian_kv.aio` whose calls block."""

    def __init__(self, inner):
        self.inner = inner

    def __getattr__(self, name):
        member = getattr(self.inner, name)
        if callable(member):
            return lambda *args, **kwargs: wrap(member(*args, **kwargs))
        return wrap(member)

    def __enter__(self):
        return wait(self.inner.__aenter__())

    def __exit__(self, *error):
        return wait(self.inner.__aexit__(*error))
