"""Django's own cache, django-redis and Channels, with one server of the site at each node."""

import asyncio
from unittest import IsolatedAsyncioTestCase

import django
from channels.exceptions import ChannelFull
from channels.layers import channel_layers
from channels_redis.core import RedisChannelLayer
from django.conf import settings
from django.contrib.sessions.backends.cache import SessionStore
from django.core.cache import caches
from django.test import override_settings
from nodes import LAG_SECONDS, ONE_HOME_URLS, PATIENCE_SECONDS, URLS, Workload
from redis.asyncio import Redis

BACKENDS = [
    ("django", "django.core.cache.backends.redis.RedisCache", 1),
    ("django-redis", "django_redis.cache.RedisCache", 2),
]
LAYER = "channels_redis.pubsub.RedisPubSubChannelLayer"
settings.configure(
    SECRET_KEY="only for this test",
    CACHES={
        f"{name}-{node}": {"BACKEND": backend, "LOCATION": f"{url}/{database}"}
        for name, backend, database in BACKENDS
        for node, url in enumerate(URLS)
    },
    CHANNEL_LAYERS={url: {"BACKEND": LAYER, "CONFIG": {"hosts": [url]}} for url in URLS},
)
django.setup()


class CachePromises:
    """The promises of Django's cache API, which both backends make."""

    def setUp(self):
        self.a, self.b = (caches[f"{self.backend}-{node}"] for node in (0, 1))

    def test_a_value_is_shared_until_it_is_deleted(self):
        self.a.set("user", {"name": "Zoë", "roles": ["admin"]})
        self.sees(lambda: self.b.get("user"), {"name": "Zoë", "roles": ["admin"]})
        self.assertFalse(self.b.add("user", "other"))
        self.assertTrue(self.b.delete("user"))
        self.sees(lambda: self.a.has_key("user"), False)
        self.assertTrue(self.a.add("user", "other"))

    def test_many_values_are_set_and_deleted_together(self):
        pages = {f"page:{number}": f"<p>{number}</p>" for number in range(200)}
        self.a.set_many(pages, timeout=300)
        self.sees(lambda: self.b.get_many([*pages, "page:none"]), pages)
        self.b.delete_many(list(pages))
        self.sees(lambda: self.a.get_many(list(pages)), {})

    def test_a_number_that_was_set_counts_on(self):
        self.a.set("views", 5)
        self.sees(lambda: self.b.get("views"), 5)
        self.assertEqual(self.b.incr("views", 10), 15)
        self.sees(lambda: self.a.get("views"), 15)
        self.assertEqual(self.a.decr("views"), 14)
        self.sees(lambda: self.b.get("views"), 14)
        self.assertRaises(ValueError, self.b.incr, "absent")

    def test_a_value_expires_unless_it_is_touched(self):
        self.a.set("kept", "value", timeout=2)
        self.sees(lambda: self.b.touch("kept", timeout=None), True)
        self.a.set("brief", "value", timeout=2)
        self.sees(lambda: self.b.get("brief"), "value")
        self.expires(lambda: (self.a.get("brief"), self.b.get("brief")), (None, None))
        self.assertEqual((self.a.get("kept"), self.b.get("kept")), ("value", "value"))

    def test_clear_empties_the_cache(self):
        self.a.set("old", 1, timeout=None)
        self.sees(lambda: self.b.get("old"), 1)
        self.b.clear()
        self.sees(lambda: self.a.get("old"), None)

    def test_a_login_is_shared_and_a_logout_ends_it(self):
        def session(node, key=None):
            with override_settings(SESSION_CACHE_ALIAS=f"{self.backend}-{node}"):
                return SessionStore(key)

        login = session(0)
        login["user"] = 42
        login.save()
        self.sees(lambda: session(1, login.session_key).get("user"), 42)
        session(1, login.session_key).flush()
        self.sees(lambda: session(0, login.session_key).get("user"), None)


class DjangoCache(CachePromises, Workload):
    backend = "django"


class DjangoRedis(CachePromises, Workload):
    backend = "django-redis"

    def test_a_set_holds_pickled_members(self):
        members = {"tag", ("pair", 1), b"\xff\x00"}
        self.assertEqual(self.a.sadd("tags", *members), 3)
        self.sees(lambda: self.b.smembers("tags"), members)
        self.assertTrue(self.b.sismember("tags", ("pair", 1)))
        self.assertEqual(self.b.srem("tags", b"\xff\x00", "absent"), 1)
        self.sees(lambda: self.a.smembers("tags"), {"tag", ("pair", 1)})
        self.assertEqual(self.a.scard("tags"), 2)

    def test_a_lock_excludes(self):
        with self.a.lock("report", timeout=60):
            self.sees(self.b.lock("report").locked, True)
            self.assertFalse(self.b.lock("report").acquire(blocking=False))
        self.sees(self.b.lock("report").locked, False)
        with self.b.lock("report", timeout=60, blocking=False) as lock:
            self.assertTrue(lock.owned())

    def test_delete_pattern_deletes_only_what_matches(self):
        self.a.set_many({f"cart:{number}": number for number in range(150)} | {"carton": 1})
        self.sees(lambda: len(self.b.keys("cart*")), 151)
        self.assertEqual(self.b.delete_pattern("cart:*"), 150)
        self.sees(lambda: list(self.a.iter_keys("cart*")), ["carton"])

    def test_the_time_to_live_can_be_read_and_removed(self):
        self.a.set("offer", "text", timeout=300)
        self.sees(lambda: 200 < self.b.ttl("offer") <= 300, True)
        self.assertTrue(self.b.persist("offer"))
        self.sees(lambda: self.a.ttl("offer"), None)


class Channels(Workload):
    def test_a_message_reaches_a_group_and_a_single_consumer(self):
        asyncio.run(asyncio.wait_for(self.chat(), LAG_SECONDS + PATIENCE_SECONDS))

    async def chat(self):
        a, b = (channel_layers.make_backend(url) for url in URLS)
        here, there = await a.new_channel(), await b.new_channel()
        await a.group_add("room", here)
        await b.group_add("room", there)
        # The layer does not wait for the answer to SUBSCRIBE, so even one Redis needs this wait.
        async with Redis.from_url(URLS[0]) as client:
            while (await client.pubsub_numsub("asgi__group__room"))[0][1] < 2:
                await asyncio.sleep(0.01)
        messages = [{"type": "chat", "number": n} for n in range(20)]
        for message in messages:
            await a.group_send("room", message)
        self.assertEqual([await a.receive(here) for _ in messages], messages)
        self.assertEqual([await b.receive(there) for _ in messages], messages)
        await b.group_discard("room", there)
        await a.group_send("room", {"type": "missed"})
        await a.send(there, {"type": "direct", "bytes": b"\xff"})
        self.assertEqual(await b.receive(there), {"type": "direct", "bytes": b"\xff"})
        await a.flush()
        await b.flush()


class QueuedChannels(IsolatedAsyncioTestCase):
    """The default layer, which keeps the messages of a channel in a sorted set."""

    async def asyncSetUp(self):
        self.a, self.b = (RedisChannelLayer([f"{url}/8"], capacity=20) for url in ONE_HOME_URLS)
        self.addAsyncCleanup(self.a.flush)
        self.addAsyncCleanup(self.b.close_pools)

    async def receive(self, layer, channel, count):
        async with asyncio.timeout(PATIENCE_SECONDS):
            return [await layer.receive(channel) for _ in range(count)]

    async def test_a_message_reaches_a_group_and_a_single_consumer(self):
        a, b = self.a, self.b
        here, there = await a.new_channel(), await b.new_channel()
        await a.group_add("room", here)
        await b.group_add("room", there)
        messages = [{"type": "chat", "number": n} for n in range(20)]
        waiting = asyncio.gather(self.receive(a, here, 20), self.receive(b, there, 20))
        for message in messages:
            await a.group_send("room", message)
        self.assertEqual(await waiting, [messages, messages])
        await b.group_discard("room", there)
        await a.group_send("room", {"type": "missed"})
        direct = {"type": "direct", "bytes": b"\xff" * 100_000}
        await a.send(there, direct)
        self.assertEqual(await self.receive(b, there, 1), [direct])

    async def test_a_channel_keeps_messages_up_to_its_capacity(self):
        messages = [{"type": "task", "number": n} for n in range(20)]
        for message in messages:
            await self.a.send("tasks", message)
        with self.assertRaises(ChannelFull):
            await self.a.send("tasks", {"type": "excess"})
        self.assertEqual(await self.receive(self.b, "tasks", 20), messages)
