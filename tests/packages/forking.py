"""Programs that fork with a client in use. `test_fork.py` runs them in processes of their own."""

import asyncio
import gc
import multiprocessing
import os
import signal
import ssl
import sys

from meridian_kv import Client, Session, aio


def application(endpoint, workers):
    """Returns a web application that answers /KEY with the key's value."""
    users = Client([endpoint]).bucket("users")
    # This opens the connection that all workers inherit.
    users.get("user0")
    together = multiprocessing.get_context("fork").Barrier(workers)

    def respond(request, start):
        # Workers that shared a connection would mix their answers.
        together.wait(60)
        values = {users.get(request["PATH_INFO"][1:]) for _ in range(10)}
        start("200 OK", [("Content-Type", "text/plain")])
        return [" ".join(values).encode()]

    return respond


def is_child():
    """Forks. The parent goes on when the child has ended without an error."""
    if child := os.fork():
        assert os.waitpid(child, 0)[1] == 0, "the child has failed"
        return False
    signal.alarm(60)
    return True


def blocking(endpoint, tls):
    with Client([endpoint], tls=tls) as client:
        session = Session()
        bucket = client.bucket("fork", session=session)
        events = bucket.watch("blocking")
        next(events)
        with client.bucket("strong.fork").lock("k", ttl=600) as held:
            # As if another thread were in a call of the session.
            with session.turn:
                if is_child():
                    assert held.lease.lost
                    bucket.put("blocking", 1)
                    assert next(it for it in events if it.entry).entry.value == 1
                    # This leaves all blocks, and runs all finalizers.
                    sys.exit()
            # A pop is never repeated, so it would fail on a damaged connection.
            assert bucket.pop("none") is None
            held.write({"fenced": 1})
        assert next(it for it in events if it.entry).entry.value == 1


def with_asyncio(endpoint, tls):
    client, loop = aio.Client([endpoint], tls=tls), asyncio.new_event_loop()
    bucket = client.bucket("fork")
    loop.run_until_complete(bucket.put("asyncio", 1))
    if is_child():

        async def read():
            async with client:
                assert await bucket.get("asyncio") == 1

        asyncio.run(read())
        gc.collect()
        sys.exit()
    assert loop.run_until_complete(bucket.pop("none")) is None
    loop.run_until_complete(client.close())
    loop.close()


if __name__ == "__main__":
    for program in blocking, with_asyncio:
        program(sys.argv[1], ssl.create_default_context(cafile=sys.argv[2]))
