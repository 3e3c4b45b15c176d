"""Makes the calls of `driver.rs` with the Python package: `driver.py python` or `asyncio`."""

import asyncio
import inspect
import json
import os
import sys
import threading
import traceback
from collections.abc import Callable
from decimal import Decimal
from typing import Any

from meridian_kv import Client, MeridianError, aio

IS_ASYNC = sys.argv[1] == "asyncio"
# Number of reads of each child of a fork.
READS = 40
# The last error for each bucket and key.
ERRORS: dict[tuple[str, ...], MeridianError] = {}


def begin(client: Any, name: str, level: str, bucket_name: str, key: str, value: str = "") -> Any:
    """Returns the result of a call, or with asyncio its coroutine."""
    bucket = client.bucket(bucket_name, level=level)
    calls: dict[str, Callable[[], Any]] = {
        "get": lambda: bucket.get(key),
        "put": lambda: bucket.put(key, value),
        "delete": lambda: bucket.delete(key),
        "increment": lambda: bucket.increment(key, int(value)),
        "stock": lambda: bucket.increment_bounded(key, int(value)),
        "sell": lambda: bucket.increment_bounded(key, -int(value)),
        "push": lambda: bucket.push(key, value),
        "pop": lambda: bucket.pop(key, wait=int(value)),
        "append": lambda: bucket.append(key, {"v": value}),
        "json-push": lambda: bucket.json_push(key, "items", value),
        "json-remove": lambda: bucket.json_remove(key, ["items", value]),
        "json-credit": lambda: bucket.json_increment(key, "credit", int(value)),
        "json-update": lambda: update(bucket, key, *value.split(":")),
        "json-set": lambda: bucket.json_set(key, [], json.loads(value, parse_float=Decimal)),
        "json-integer": lambda: bucket.merge(key, {"n": int(value)}),
        "json-float": lambda: bucket.merge(key, {"n": float(value)}),
        "put-float": lambda: bucket.put(key, {"n": float(value)}),
        "repeat": lambda: client.repeat(ERRORS[bucket_name, key]),
        "json-copy": lambda: copy(bucket, key, value),
    }
    return calls[name]()


async def settle(result: Any) -> Any:
    """Returns the result of a call of either client."""
    return await result if inspect.isawaitable(result) else result


async def copy(bucket: Any, source: str, target: str) -> None:
    """Reads a document, and writes what it has read."""
    await settle(bucket.json_set(target, [], await settle(bucket.get(source))))


async def update(bucket: Any, key: str, verb: str, digits: str) -> tuple[int, Any]:
    """Changes a cart like `update` in `driver.rs`."""
    number = int(digits)
    chosen: list[Any] = []

    def change(stored: Any) -> Any:
        cart = stored or {"items": []}
        items = cart["items"]
        chosen.append(None)
        if verb == "add":
            items.append({"sku": number})
        elif verb == "reverse":
            items.reverse()
        elif items and verb == "remove":
            chosen[-1] = items.pop(number % len(items))
        elif items:
            chosen[-1] = dict(items[number % len(items)])
            items[number % len(items)][verb] = number
        return cart

    await settle(bucket.update(key, change, id="sku"))
    return len(chosen), chosen[-1]


def fork(client: Any, level: str, bucket: str, keys: str) -> str:
    """Lets one child for each key read it, all at once. The value of a key is its name."""

    async def is_right(key: str) -> bool:
        values = [await settle(begin(client, "get", level, bucket, key)) for _ in range(READS)]
        return set(values) == {key}

    children = []
    for key in keys.split(","):
        if child := os.fork():
            children.append(child)
            continue
        try:
            os._exit(0 if asyncio.run(is_right(key)) else 1)
        except BaseException:
            traceback.print_exc()
            os._exit(2)
    codes = [os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) for child in children]
    return f"wrong exit codes {codes}" if any(codes) else "ok"


def reply(number: str, result: str) -> None:
    """Prints a line with one write, so that threads do not mix theirs."""
    os.write(1, f"{number} {result}\n".encode())


async def call(client: Any, number: str, name: str, *words: str) -> None:
    """Makes a call, and prints its result."""
    try:
        value = await settle(begin(client, name, *words))
        if name == "pop":
            value = value and value.value
        reply(number, f"ok {json.dumps(value)}" if name in ("get", "pop", "json-update") else "ok")
    except MeridianError as error:
        ERRORS[words[1:3]] = error
        # The errors of 0.2.0 have no pin.
        is_pinned = error.outcome == "unknown" and getattr(error, "pin", None)
        pinned = " pinned" if is_pinned and error.idempotency_key else ""
        reply(number, f"{error.outcome}{pinned} {error.code} {str(error)!r}")
    except (TypeError, ValueError) as error:
        reply(number, f"not_applied invalid {error!r}")
    except Exception as error:
        reply(number, f"crashed {error!r}")


def main() -> None:
    """Starts each call as a task, or in a thread of its own."""
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, daemon=True).start()
    client: Any = None
    for line in sys.stdin:
        number, name, *words = line.split()
        if name == "connect":
            client = (aio.Client if IS_ASYNC else Client)(words[1:], timeout=int(words[0]))
            reply(number, "ok")
        elif name == "fork":
            reply(number, fork(client, *words))
        elif IS_ASYNC:
            asyncio.run_coroutine_threadsafe(call(client, number, name, *words), loop)
        else:
            # A blocking call never suspends, so its coroutine needs no loop.
            work = call(client, number, name, *words).__await__()
            threading.Thread(target=list, args=[work], daemon=True).start()


main()
