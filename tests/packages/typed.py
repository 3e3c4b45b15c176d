"""Uses the types of the installed package. mypy checks this file, and fails if an error is gone."""

from meridian_kv import Client, Entry, aio
from meridian_kv.recipes.work_queue import Queue


def blocking(client: Client) -> tuple[int, Entry | None, list[Entry], str]:
    bucket = client.bucket("b")
    bucket.increment("k", "1")  # type: ignore[arg-type]
    client.bucket("b", level="most")  # type: ignore[arg-type]
    item = Queue(client, "strong.b", "q").push(1)
    return bucket.increment("k", ttl=1), bucket.read(b"k"), list(bucket.entries()), item


async def with_asyncio(client: aio.Client) -> int:
    bucket = client.bucket("strong.b")
    await bucket.put("k", 1, if_revision="1")  # type: ignore[arg-type]
    async with bucket.lock("k") as held:
        return held.token + await bucket.increment("k")
