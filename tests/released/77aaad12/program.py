"""A program written against the Python package of 77aaad12. It must run unchanged."""

import asyncio
import sys
from contextlib import closing, contextmanager

from meridian_kv import (
    Bucket,
    Client,
    Edit,
    Entry,
    Event,
    Item,
    Level,
    Lock,
    MeridianError,
    Scored,
    Session,
    aio,
)
from meridian_kv.recipes.cart import Cart
from meridian_kv.recipes.config import watch
from meridian_kv.recipes.election import campaign, leaders
from meridian_kv.recipes.logins import Logins
from meridian_kv.recipes.naming import registered
from meridian_kv.recipes.rate_limit import RateLimiter
from meridian_kv.recipes.work_queue import Queue

HOUR = 3600
# A node waits for others for a tenth of this time.
TIMEOUT = 300


def same(found, expected):
    assert found == expected, f"{found!r} is not {expected!r}"


@contextmanager
def fails(code):
    try:
        yield
    except MeridianError as error:
        same((error.code, error.outcome), (code, "not_applied"))
    else:
        raise AssertionError(f"no {code}")


def registers(bucket: Bucket):
    values = {"r/bytes": b"\xff", "r/json": {"n": 2**64}, "r/text": "7", b"r/\xff": None}
    for key, value in values.items():
        same(bucket.put(key, value), None)
        same(bucket.get(key), value)
    same({entry.key: entry.value for entry in bucket.entries("r/")}, values)
    listed = bucket.entries(start="r/c", end="r/u", reverse=True, values=False)
    same([(it.key, it.has_value) for it in listed], [("r/text", False), ("r/json", False)])

    bucket.put("page", "<p>", content_type="text/html", ttl=HOUR)
    page: Entry = bucket.read("page", type="register")
    same((page.type, page.content_type, page.revision), ("register", "text/html", None))
    assert 0 < page.expires_in <= HOUR
    same([bucket.persist("page"), bucket.expire("none", HOUR)], [True, False])
    same(bucket.read("page").expires_in, None)
    bucket.delete("page", context=page.context)
    same(bucket.read("page"), None)

    bucket.put("multi", "draft", type="multi")
    with fails("context_required"):
        bucket.put("multi", "blind")
    bucket.put("multi", "a", context=bucket.read("multi").context)
    bucket.put("multi", "b", overwrite=True)
    same(bucket.get("multi"), ["b"])


def numbers_and_sets(bucket: Bucket):
    same([bucket.increment("n", initial_ttl=HOUR), bucket.increment("n", by=4)], [1, 5])
    bucket.reset("n")
    same(bucket.get("n"), 0)
    same([bucket.increment_bounded("stock", by) for by in (5, -1)], [5, 4])
    with fails("insufficient"):
        bucket.increment_bounded("stock", -5)
    same([bucket.observe("high", n) for n in (5, 3)], [5, 5])
    same([bucket.observe("low", n, type="min") for n in (5, 3)], [5, 3])
    bucket.enable("flag")
    same(bucket.get("flag"), True)
    bucket.disable("flag")
    same(bucket.get("flag"), False)
    same([bucket.add("set", ["a", "b"]), bucket.remove("set", ["b", "c"])], [2, 1])
    same([bucket.contains("set", "a"), bucket.get("set")], [True, ["a"]])
    bucket.clear("set")
    same(bucket.get("set"), [])
    same(bucket.add_distinct("seen", ["a", "b", "a"]), 2)

    same([bucket.score("board", "a", 0.1), bucket.add_score("board", "a", 0.2)], [0.1, 0.3])
    same([bucket.score("board", "b", n, keep="highest") for n in (5, 3)], [5, 5])
    same(bucket.rank("board", "a", reverse=True), Scored("a", 0.3, 1))
    same(bucket.ranks("board", min=0, max=9, offset=1, limit=1), [Scored("b", 5, 1)])


def elements(bucket: Bucket):
    first = bucket.push("list", "a")
    last = bucket.push("list", b"\xff", after=first)
    bucket.push("list", 0, front=True)
    bucket.replace("list", bucket.push("list", 1, before=last), {"n": 2})
    same(bucket.items("list", reverse=True, limit=1), [Item(last, b"\xff")])
    same(bucket.pop("list", back=True, wait=30), Item(last, b"\xff"))
    same([bucket.discard("list", first), bucket.trim("list", 1)], [True, 1])
    same(bucket.get("list"), [{"n": 2}])
    entry = bucket.append("log", {"n": 1, "raw": b"\xff"})
    same(bucket.items("log", after="0", wait=30), [Item(entry, {"n": "1", "raw": b"\xff"})])


def maps_and_documents(bucket: Bucket):
    edit = Edit().put(["address", "city"], "Rome").increment("n", 2).add("s", ["a", "b"])
    bucket.edit("map", edit.enable("f").observe("low", 3, type="min").add("t", ["a"]))
    same(bucket.get("map", path=["address", "city"]), "Rome")
    edit = Edit().delete("address").reset("n").remove("s", ["a"]).disable("f").clear("t")
    bucket.edit("map", edit)
    same(bucket.get("map"), {"f": False, "low": 3, "n": 0, "s": ["b"], "t": []})

    bucket.json_set("json", [], {"a": 1, "b": 2, "tags": [0]})
    bucket.merge("json", {"b": None, "c": True})
    bucket.json_increment("json", "a", 0.5)
    bucket.json_push("json", "tags", "x")
    bucket.json_remove("json", ["tags", "0"])
    same(bucket.get("json"), {"a": 1.5, "c": True, "tags": ["x"]})


def strong_keys(app: Bucket):
    first = app.put("limit", 100, if_absent=True)
    second = app.put("limit", 200, if_revision=first)
    with fails("condition_failed"):
        app.delete("limit", if_revision=first)
    same(app.read("limit").revision, second)
    with closing(app.watch("limit", since=first)) as events:
        event: Event = next(it for it in events if it.kind != "bookmark")
    same((event.kind, event.key, event.entry.value), ("change", "limit", 200))
    with app.lock("lock", value="me", ttl=HOUR) as held:
        assert isinstance(held, Lock) and held.token > second and not held.lease.lost
        with fails("lock_held"), app.lock("lock", wait=0):
            pass
        held.write({"limit": 300})
    same([app.get("limit"), app.get("lock")], [300, None])


def recipes(client: Client):
    cart = Cart(client, "python", "cart")
    cart.add("tea", 2)
    cart.check_out({"tea": 1})
    same(cart.articles(), {"tea": 1})
    limiter = RateLimiter(client, "python", limit=1, window=HOUR)
    same([limiter.hit("hits") > 0 for _ in range(2)], [False, True])
    logins = Logins(client, "python")
    cookie = logins.log_in("ada")
    same(logins.verify(cookie), "ada")
    logins.log_out(cookie)
    same(logins.verify(cookie), None)

    queue, seen = Queue(client, "strong.python", "jobs"), []
    queue.push("job")
    queue.work(lambda job: seen.append(job.value))

    def lead(_):
        seen.append(next(leaders(client, "strong.python", "leader")))

    campaign(client, "strong.python", "leader", "me", lead, ttl=HOUR)
    same(seen, ["job", "me"])
    with registered(client, "strong.python", "web/1", "here", ttl=HOUR):
        same(next(watch(client, "strong.python", "web/")), {"web/1": "here"})


async def with_asyncio(endpoints, session):
    async with aio.Client(endpoints, timeout=TIMEOUT) as client:
        bucket = client.bucket("python", session=session)
        same(await bucket.increment("n"), 1)
        same([entry.value async for entry in bucket.entries("r/t")], ["7"])
        same([it["name"] for it in await client.placements()], ["eu"])
        app = client.bucket("strong.python")
        async with app.lock("lock", ttl=HOUR) as held:
            await held.write({"limit": 400})
        same(await app.get("limit"), 400)


def main(endpoints):
    with Client(endpoints, timeout=TIMEOUT) as client:
        session = Session()
        for part in registers, numbers_and_sets, elements, maps_and_documents:
            part(client.bucket("python", session=session))
        strong_keys(client.bucket("strong.python"))
        recipes(client)
        level: Level = "all"
        same(client.bucket("python@eu", level=level).increment("n"), 1)
        same(client.placements()[0]["copies"], {"local": 2})
        same(client.request("GET", "/v1/kv/python@eu/n").value(), 1)
    asyncio.run(with_asyncio(endpoints[::-1], Session(session.token)))
    print("done")


main(sys.argv[1:])
