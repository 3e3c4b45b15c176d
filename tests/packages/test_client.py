"""Tests the installed Python package. Those of `Calls` and `Faults` run with both clients."""

import asyncio
import json
import os
import pickle
import subprocess
import sys
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from decimal import Decimal
from pathlib import Path
from typing import TypedDict, get_args

from blocked import Blocked
from nodes import BINARY, PATIENCE, PORT, Nodes, pass_on, serve_once

from meridian_kv import Batch, Client, Edit, Item, MeridianError, Scored, Session, aio
from meridian_kv.recipes.errors import NodeCode
from meridian_kv.recipes.work_queue import Queue

KEYS = [".", "..", "a/../b", "a//b/", "a?b#c%2F +&x=1", "%", "Åse\u2028\x85😀\n", b"\xff\x00/.."]
VALUES = ["7", "", "\ufeffÅse\r\n", b"", b"text", b"\xfb\xff", 7, 2**64, 0.5, None, {"a": [True]}]
SHARED = []


def setUpModule():
    nodes = Nodes()
    unittest.addModuleCleanup(nodes.close)
    SHARED.extend(nodes.dev(PORT))


def changes(events, count):
    """Returns the next events that are no bookmarks, as (kind, key, value)."""
    deadline = time.monotonic() + PATIENCE
    found = []
    while len(found) < count:
        event = next(events)
        assert time.monotonic() < deadline, found
        if event.kind != "bookmark":
            found.append((event.kind, event.key, event.entry and event.entry.value))
    return found


class Base(unittest.TestCase):
    def connect(self, endpoints, **options):
        client = self.create(endpoints, **{"timeout": PATIENCE / 2, **options})
        self.addCleanup(client.close)
        return client

    def create(self, endpoints, **options):
        return Client(endpoints, **options)

    def bucket(self, kind="", **options):
        """Returns a bucket that only this test uses."""
        return self.connect(SHARED).bucket(kind + self.id().lower()[-100:], **options)

    def nodes(self):
        nodes = Nodes()
        self.addCleanup(nodes.close)
        return nodes

    def watch(self, bucket, *args, **options):
        events = bucket.watch(*args, **options)
        self.addCleanup(events.close)
        return events

    @contextmanager
    def fails(self, code, outcome="not_applied"):
        with self.assertRaises(MeridianError) as caught:
            yield
        error = pickle.loads(pickle.dumps(caught.exception))
        self.assertEqual((error.code, error.outcome), (code, outcome), error)


class Calls(Base):
    def test_every_value_returns_from_a_read_a_listing_and_a_watch(self):
        for bucket in self.bucket(), self.bucket("strong."):
            for index, value in enumerate(VALUES):
                bucket.put(f"{index:02}", value)
                self.assertEqual(bucket.read(f"{index:02}").value, value)
            self.assertEqual([entry.value for entry in bucket.entries()], VALUES)
            watched = changes(self.watch(bucket, since="start"), len(VALUES))
            self.assertEqual([value for _, _, value in sorted(watched)], VALUES)

    def test_any_key_reaches_exactly_that_key(self):
        bucket = self.bucket()
        for index, key in enumerate(KEYS):
            bucket.put(key, index)
        listed = {entry.key: entry.value for entry in bucket.entries()}
        self.assertEqual(listed, {key: index for index, key in enumerate(KEYS)})
        self.assertEqual([entry.key for entry in bucket.entries(b"\xff")], [KEYS[-1]])
        for index, key in enumerate(KEYS):
            self.assertEqual(bucket.get(key), index)
            bucket.delete(key)
            self.assertIsNone(bucket.read(key))

    def test_a_sorted_set_keeps_scores_in_order(self):
        bucket, lowest = self.bucket(), float("-inf")
        self.assertEqual([bucket.rank("z", "a"), bucket.ranks("z")], [None, []])
        self.assertEqual(
            [bucket.score("z", "a&b", 0.1), bucket.add_score("z", "a&b", 0.2)], [0.1, 0.3]
        )
        self.assertEqual([bucket.score("z", "c", n, keep="highest") for n in (1e20, 5)], [1e20] * 2)
        self.assertEqual(bucket.score("z", "d", lowest), lowest)
        self.assertEqual(bucket.rank("z", "a&b", reverse=True), Scored("a&b", 0.3, 1))
        self.assertEqual(bucket.ranks("z", min=lowest, max=1e20, offset=2), [Scored("c", 1e20, 2)])
        self.assertEqual([bucket.remove("z", ["c", "x"]), bucket.rank("z", "c")], [1, None])
        left = [Scored("d", lowest), Scored("a&b", 0.3)]
        self.assertEqual([bucket.get("z"), *(it.value for it in bucket.entries())], [left, left])
        self.assertRaises(ValueError, bucket.score, "z", "d", float("nan"))
        for number in range(3):
            bucket.score("long", str(number) * 600_000, number)
        self.assertEqual([it.rank for it in bucket.ranks("long", reverse=True)], [0, 1, 2])
        bucket.push("l", 1)
        with self.fails("wrong_type"):
            bucket.ranks("l")

    def test_lists_and_streams_keep_their_elements_in_order(self):
        bucket, values = self.bucket(), ["é", b"\xff", {"base64": "x"}, None]
        self.assertEqual([bucket.pop("l"), bucket.items("l")], [None, []])
        ids = [bucket.push("l", value) for value in values]
        self.assertEqual(bucket.items("l"), list(map(Item, ids, values)))
        bucket.push("l", "first", front=True)
        bucket.replace("l", bucket.push("l", 1, after=ids[0]), 2)
        self.assertEqual([bucket.discard("l", ids[1]) for _ in "ab"], [True, False])
        self.assertEqual(
            [bucket.pop("l", back=True).value, bucket.trim("l", 3, back=True)], [None, 1]
        )
        self.assertEqual(bucket.get("l"), ["first", "é", 2])
        with ThreadPoolExecutor() as pool:
            popped = pool.submit(bucket.pop, "jobs", wait=PATIENCE)
            followed = pool.submit(bucket.items, "log", after="0", wait=PATIENCE)
            job, entry = bucket.push("jobs", "a"), bucket.append("log", {"n": 1, "b": b"\xff"})
        self.assertEqual(popped.result(), Item(job, "a"))
        self.assertEqual(followed.result(), [Item(entry, {"n": "1", "b": b"\xff"})])
        self.assertEqual(bucket.items("log", after=entry, wait=0.05), [])
        for number in range(3):
            bucket.append("long", {"n": str(number) * 900_000})
        self.assertEqual([it.value["n"][0] for it in bucket.items("long", reverse=True)], [*"210"])
        self.assertEqual([bucket.add_distinct("d", ["a", "b", "a"]), bucket.get("d")], [2, 2])

    def test_stock_ends_at_zero_and_documents_change_by_field(self):
        bucket = self.bucket()
        self.assertEqual([bucket.increment_bounded("tv", by) for by in (9, -8)], [9, 1])
        with self.assertRaises(MeridianError) as raised:
            bucket.increment_bounded("tv", -2)
        self.assertEqual((raised.exception.code, bucket.get("tv")), ("insufficient", 1))
        bucket.json_set("d", [], {"a": 1, "b": "é", "tags": [0]})
        bucket.merge("d", {"b": None, "c": {"d": True}})
        bucket.json_increment("d", "a", 0.5)
        bucket.json_push("d", "tags", None)
        bucket.json_remove("d", ["tags", "0"])
        self.assertEqual(bucket.get("d"), {"a": 1.5, "c": {"d": True}, "tags": [None]})
        wide = {str(part): {str(n): n for n in range(990)} for part in range(11)}
        for name, part in wide.items():
            bucket.merge("wide", {"": {name: part}})
        self.assertEqual(bucket.get("wide"), {"": wide})

    def test_an_update_writes_only_its_changes_and_begins_again_after_a_conflict(self):
        bucket, client, other = self.bucket(), self.connect(SHARED), Client(SHARED)
        self.addCleanup(other.close)
        self.assertIsNone(bucket.update("d", lambda _: None))
        self.assertEqual(bucket.update("d", lambda _: {"n": [1]}, ttl=600), {"n": [1]})
        self.assertIsNotNone(bucket.read("d").expires_in)
        self.assertEqual(bucket.update("d", lambda _: None, ttl=6000), {"n": [1]})
        self.assertGreater(bucket.read("d").expires_in, 600)
        self.assertIsNone(bucket.update("none", lambda _: None, ttl=600))
        seen = []

        def tenfold(document):
            seen.append(document["n"][0])
            other.bucket(bucket.name).json_increment("d", "credit")
            if len(seen) == 1:
                other.bucket(bucket.name).json_increment("d", ["n", -1])
            document["n"][0] *= 10

        self.assertEqual(bucket.update("d", tenfold), {"credit": 1, "n": [20]})
        self.assertEqual((seen, bucket.get("d")), ([1, 2], {"credit": 2, "n": [20]}))
        self.assertEqual(bucket.update("d", lambda n: n + 0.5, path=["n", 0]), 20.5)
        with self.assertRaisesRegex(TypeError, "not both"):
            bucket.update("d", lambda document: document["n"].pop())
        self.assertEqual(bucket.get("d", path=["n", 0]), 20.5)
        batch = Batch().update(bucket.name, "e", None, [1]).update(bucket.name, "d", None, [1])
        codes = [it.error and it.error.code for it in client.batch(batch)]
        self.assertEqual((codes, bucket.get("e")), ([None, "condition_failed"], [1]))

    def test_a_bucket_with_a_level_lists_its_keys(self):
        bucket = self.connect(SHARED).bucket(self.bucket().name, level="quorum")
        bucket.put("k", 1)
        self.assertEqual([entry.key for entry in bucket.entries()], ["k"])

    def test_a_raw_field_is_stored_without_quotes(self):
        bucket = self.bucket()
        bucket.edit("m", Edit().put("name", "Ada", raw=True).put("photo", b"\xff", raw=True))
        bucket.edit("m", Edit().put("photo", bucket.get("m")["photo"], raw=True))
        self.assertEqual(bucket.read("m", path="name").content_type[:10], "text/plain")
        self.assertEqual([bucket.get("m", path=it) for it in ("name", "photo")], ["Ada", b"\xff"])

    def test_each_type_has_its_calls(self):
        bucket = self.bucket()
        self.assertEqual([bucket.increment("n"), bucket.increment("n", 2**63 - 2)], [1, 2**63 - 1])
        bucket.reset("n")
        self.assertEqual([bucket.add("s", {"a&b", "c"}), bucket.remove("s", ["c", "d"])], [2, 1])
        asked = [("s", "a&b"), ("s", "c"), ("none", "c")]
        self.assertEqual([bucket.contains(*pair) for pair in asked], [True, False, False])
        self.assertEqual(bucket.get("s"), ["a&b"])
        bucket.clear("s")
        bucket.enable("f")
        self.assertIs(bucket.get("f"), True)
        bucket.disable("f")
        self.assertEqual([bucket.observe("hi", n) for n in (5, 3)], [5, 5])
        self.assertEqual([bucket.observe("lo", n, type="min") for n in (5, 3)], [5, 3])
        self.assertEqual([entry.value for entry in bucket.entries()], [False, 5, 3, 0, []])
        bucket.remove("none", ["a"])
        self.assertIsNone(bucket.get("none"))
        with self.fails("wrong_type"):
            bucket.increment("s")

    def test_a_multi_keeps_what_its_writer_has_not_read(self):
        bucket = self.bucket()
        bucket.put("m", ["draft"], type="multi")
        seen = bucket.read("m")
        self.assertEqual([seen.value, next(bucket.entries()).value], [[["draft"]]] * 2)
        with self.fails("context_required"):
            bucket.put("m", "blind")
        bucket.put("m", "a", context=seen.context)
        bucket.put("m", "b", context=seen.context)
        bucket.delete("m", context=seen.context)
        self.assertCountEqual(bucket.get("m"), ["a", "b"])
        self.assertCountEqual(next(bucket.entries()).value, ["a", "b"])
        bucket.put("m", "c", overwrite=True)
        self.assertEqual(bucket.get("m"), ["c"])

    def test_an_edit_changes_the_fields_of_a_map(self):
        bucket = self.bucket()
        edit = Edit().put(["a/~", ".."], "x").increment("n", 2).add("s", ["a", "b"]).enable("f")
        bucket.edit("m", edit.observe("lo", 3, type="min").add("t", ["a"]))
        self.assertEqual([bucket.get("m", path=p) for p in (["a/~", ".."], "n")], ["x", 2])
        self.assertTrue(bucket.contains("m", "b", path="s"))
        edit = Edit().delete("a/~").reset("n").remove("s", ["a"]).disable("f").clear("t")
        bucket.edit("m", edit.observe("lo", 4))
        self.assertEqual(bucket.get("m"), {"f": False, "lo": 3, "n": 0, "s": ["b"], "t": []})
        self.assertIsNone(bucket.get("m", path="a/~"))

    def test_numbers_keep_their_digits_and_get_checks_a_class(self):
        text = (
            b'{"a":0.12345678901234567890123,"b":4.10,"c":1E+400,"d":10769150350006150715113082367}'
        )
        exact, plain = self.bucket(decimals=True), self.bucket()
        value = json.loads(text, parse_float=Decimal)
        plain.put("k", text, content_type="application/json")
        exact.put("copy", exact.get("k"))
        exact.merge("document", exact.get("k"))
        for key in "copy", "document":
            stored = self.connect(SHARED).bucket(plain.name, decimals=True).get(key)
            self.assertEqual(repr(stored), repr(value))
        self.assertEqual([entry.value for entry in exact.entries()], [value] * 3)
        self.assertEqual(changes(self.watch(exact, "k", since="start"), 1)[0][2], value)
        exact.push("l", value)
        self.assertEqual([exact.items("l")[0].value, exact.pop("l").value], [value] * 2)
        self.assertIs(type(plain.get("k", TypedDict("Prices", {"b": float}))["b"]), float)
        self.assertIsNone(plain.get("none", int))
        self.assertRaises(TypeError, plain.get, "k", list[str])
        for bad in float("nan"), float("inf"), Decimal("NaN"), {1}, b"", "\ud800":
            self.assertRaises((TypeError, ValueError), plain.merge, "document", {"a": bad})

    def test_each_operation_of_a_batch_has_its_result(self):
        client, b = self.connect(SHARED, token=None), self.bucket().name
        batch = Batch()
        for value in VALUES:
            batch.put(b, KEYS[-1], value, ttl=600).get(b, KEYS[-1])
        results = client.batch(batch)
        self.assertEqual([it.value for it in results[1::2]], VALUES)
        self.assertTrue(results[1].entry.key == KEYS[-1] and results[1].entry.expires_in)
        batch = Batch().increment(b, "n", 5, initial_ttl=600).add(b, "n", ["a"]).get(b, "none")
        batch.add(b, "s", ["a", "b"]).remove(b, "s", ["a"]).score(b, "z", "a", 0.5)
        batch.merge(b, "d", {"a": 0.1}).edit(b, "m", Edit().increment("n")).delete(b, "s")
        batch.operation(b, "hi", {"op": "observe", "value": 7}).get(b, "d")
        batch.push(b, "l", b"\xff", front=True).append(b, "log", {"n": 1})
        results = client.batch(batch, session=Session(), decimals=True)
        values = [5, None, None, 2, 1, 0.5, None, None, None, 7, {"a": Decimal("0.1")}]
        ids = [client.bucket(b).items(key)[0].id for key in ("l", "log")]
        self.assertEqual([it.value for it in results], values + ids)
        errors = {n: it.error.code for n, it in enumerate(results) if it.error}
        self.assertEqual(errors, {1: "wrong_type"})
        self.assertEqual(client.batch(Batch()), [])

    def test_an_atomic_batch_applies_whole_or_not_at_all(self):
        client, b = self.connect(SHARED), self.bucket().name
        client.bucket(b).increment_bounded("{1}/stock", 1)
        order = Batch().push(b, "{1}/orders", "ada").increment_bounded(b, "{1}/stock", -1)
        self.assertEqual(client.batch(order, atomic=True, level="all")[1].value, 0)
        with self.assertRaises(MeridianError) as raised:
            client.batch(order, atomic=True)
        self.assertEqual((raised.exception.code, raised.exception.operation), ("insufficient", 1))
        self.assertEqual(client.bucket(b).get("{1}/orders"), ["ada"])
        with self.fails("not_available"):
            client.batch(order, level="quorum")
        s = f"strong.{b}"
        first = Batch().put(s, "k", 1, if_absent=True).push(s, "q", "job")
        put, pushed = client.batch(first, atomic=True, level="quorum")
        self.assertEqual(client.bucket(s).get(pushed.value), "job")
        second = Batch().get(s, "k", if_revision=put.value)
        self.assertEqual(client.batch(second, atomic=True)[0].entry.revision, put.value)
        with self.fails("condition_failed"):
            client.batch(first, atomic=True)

    def test_keys_expire(self):
        bucket = self.bucket()
        bucket.put("k", 1, ttl=600)
        bucket.increment("n", initial_ttl=600)
        bucket.increment("n", initial_ttl=9000)
        for entry in bucket.read("k"), *bucket.entries("n"):
            self.assertAlmostEqual(entry.expires_in, 600, delta=PATIENCE)
        self.assertEqual([bucket.persist("k"), bucket.expire("none", 1)], [True, False])
        self.assertIsNone(bucket.read("k").expires_in)
        self.assertTrue(bucket.expire("k", 9000))
        self.assertGreater(bucket.read("k").expires_in, 8000)

    def test_large_values_and_listings_arrive_whole(self):
        bucket = self.bucket()
        members = [f"{n:05}" for n in range(10_500)]
        for first in range(0, len(members), 500):
            bucket.add("set", members[first : first + 500])
            bucket.edit(
                "map", Edit().add("b", members[first : first + 500]).put("a", 1).put("c", 2)
            )
        self.assertEqual(bucket.get("set"), members)
        self.assertEqual(bucket.get("map"), {"a": 1, "b": members, "c": 2})
        self.assertFalse(next(bucket.entries("set")).has_value)
        # Each of these fills a page.
        large = {f"v{n}": os.urandom(1 << 20) for n in range(3)}
        for key, value in large.items():
            bucket.put(key, value)
        self.assertEqual({entry.key: entry.value for entry in bucket.entries("v")}, large)
        self.assertEqual(changes(self.watch(bucket, "v0", since="start"), 1)[0][2], large["v0"])
        listed = bucket.entries(start="set", end="v2", reverse=True, values=False)
        self.assertEqual([entry.key for entry in listed], ["v1", "v0", "set"])
        with self.fails("value_too_large"):
            bucket.put("v", bytes(20 << 20))

    def test_a_strong_key_checks_conditions_and_a_watch_resumes_at_a_cursor(self):
        bucket = self.bucket("strong.")
        first = bucket.put("k", 1, if_absent=True)
        cursor = next(self.watch(bucket)).cursor
        with self.fails("condition_failed"):
            bucket.put("k", 0, if_absent=True)
        second = bucket.put("k", 2, if_revision=first)
        self.assertEqual([bucket.read("k").revision, next(bucket.entries()).revision], [second] * 2)
        with self.fails("condition_failed"):
            bucket.put("k", 0, if_revision=first)
        with self.fails("condition_failed"):
            bucket.delete("k", if_revision=first)
        bucket.delete("k", if_revision=second)
        expected = [("change", "k", 2), ("delete", "k", None)]
        self.assertEqual(changes(self.watch(bucket, since=cursor), 2), expected)
        bucket.put("other", 3)
        lost = self.watch(bucket, since=10**15)
        self.assertEqual(changes(lost, 2), [("reset", None, None), ("change", "other", 3)])

    def test_a_lock_has_one_holder_and_fences_its_writes(self):
        bucket = self.bucket("strong.")
        with bucket.lock(KEYS[-1], value="a") as first:
            with self.fails("lock_held"), bucket.lock(KEYS[-1], wait=0.1):
                pass
            first.write({"..": 1})
        with self.fails("lock_lost", "unknown"), bucket.lock(KEYS[-1], ttl=3, wait=0) as second:
            self.assertGreater(second.token, first.token)
            with self.fails("lock_lost"):
                first.write({"..": 2})
            with Client(SHARED) as other:
                other.request("DELETE", f"/v1/leases/{second.lease.id}")
            self.assertTrue(second.lease.wait_lost(PATIENCE))
        self.assertEqual(bucket.get(".."), 1)

    def test_bad_input_is_refused_and_writes_nothing(self):
        session = Session()
        bucket = self.bucket(session=session)
        refusals = {
            "invalid endpoints": lambda: self.create(["http://127.0.0.1:99999"]),
            "invalid timeout": lambda: self.create(SHARED, timeout=0),
            "invalid bucket": lambda: self.connect(SHARED).bucket("../tokens"),
            "invalid level": lambda: self.bucket(level="most"),
            "invalid session": lambda: self.bucket(session="token"),
            "invalid key": lambda: bucket.delete(None),
            "invalid time": lambda: bucket.put("k", 1, ttl="1m"),
            "invalid header": lambda: bucket.put("k", 1, context="a\r\nb: c"),
            "invalid number": lambda: bucket.increment("k", 1.5),
            "invalid members": lambda: bucket.add("k", "abc"),
            "JSON": lambda: bucket.put("k", float("nan")),
            "key_empty": lambda: bucket.get(""),
            "key_too_long": lambda: bucket.put("k" * 5000, 1),
            "invalid_parameter": lambda: bucket.put("k", 1, ttl=0),
            "not_an_integer": lambda: bucket.increment("k", 2**63),
            "condition_needs_strong": lambda: bucket.put("k", 1, if_absent=True),
            "bad_token": lambda: bucket.put("k", 1, context="damaged"),
            "strong": lambda: bucket.lock("k").__enter__(),
            "since|cursor": lambda: next(bucket.watch(since="a&b")),
        }
        bucket.get("k")
        token = session.token
        for text, call in refusals.items():
            with self.assertRaisesRegex((TypeError, ValueError, MeridianError), text):
                call()
        self.assertTrue(token and session.token == token, "a bad context does not end the session")
        self.assertEqual(list(bucket.entries()), [])

    def test_a_lost_session_begins_anew(self):
        # No node has the write to b/k that this token names.
        of_another_cluster = "AdbFC-gAQQEAkC9Vwg3EAv0B"
        session = Session(of_another_cluster)
        self.assertIsNone(self.connect(SHARED).bucket("b", session=session).get("k"))
        self.assertNotIn(session.token, ("", None, of_another_cluster))

    def test_a_write_that_misses_its_level_fails_and_is_not_repeated(self):
        def answer(connection):
            connection.recv(65536)
            connection.sendall(b"HTTP/1.1 202 Accepted\r\nContent-Length: 2\r\n\r\n{}")

        with serve_once(answer) as slow, self.fails("unconfirmed", "applied"):
            self.connect([slow, *SHARED]).bucket("b", level="all").delete("k")

    def test_a_pop_that_misses_its_level_returns_its_item(self):
        def answer(connection):
            connection.recv(65536)
            body = b'{"acks":1,"wanted":3,"value":{"id":"07","value":1}}'
            head = b"HTTP/1.1 202 Accepted\r\nContent-Type: application/json\r\nContent-Length: %d"
            connection.sendall(head % len(body) + b"\r\n\r\n" + body)

        with serve_once(answer) as slow:
            self.assertEqual(self.connect([slow]).bucket("b", level="all").pop("l"), Item("07", 1))

    def test_a_pop_or_a_batch_with_a_push_is_not_repeated_without_an_answer(self):
        bucket = self.bucket()
        bucket.push("l", "a")
        batch = Batch().push(bucket.name, "l", "b")
        for call in (lambda it: it.batch(batch), lambda it: it.bucket(bucket.name).pop("l")):
            with (
                serve_once(lambda peer: peer.recv(65536)) as lossy,
                self.fails("unreachable", "unknown"),
            ):
                call(self.connect([lossy, *SHARED]))
        self.assertEqual(bucket.get("l"), ["a"])

    def test_a_broken_watch_shows_no_half_of_a_transaction_or_listing(self):
        def stream(connection):
            connection.recv(65536)
            change = b'event: change\ndata: {"key":"old","type":"register","value":1}\n\n'
            connection.sendall(b"HTTP/1.1 200 OK\r\n\r\n" + change)

        repaired = [("change", "old", 1), ("reset", None, None)]
        for bucket, before in (self.bucket(), repaired), (self.bucket("strong."), []):
            bucket.put("new", 2)
            with serve_once(stream) as broken:
                events = self.watch(
                    self.connect([broken, *SHARED]).bucket(bucket.name), since="start"
                )
                self.assertEqual(changes(events, len(before) + 1), [*before, ("change", "new", 2)])


class Faults(Base):
    def test_a_node_that_lacks_a_placement_is_left(self):
        nodes = self.nodes()
        outside = nodes.dev(PORT + 10)[1]
        nodes.run(f"cluster commit --yes --placement eu --copies eu=1 --endpoint {outside}")
        client = self.connect([SHARED[0], outside])
        self.assertEqual(client.bucket("users@eu").increment("n"), 1)
        self.assertEqual(client.endpoint, SHARED[0], "only that call has gone elsewhere")
        self.assertEqual(self.connect([outside]).placements()[0]["nodes"], {"n1": 32})
        with self.fails("placement_unknown"):
            client.bucket("users@ch").get("n")

    def test_a_node_with_a_full_disk_is_left(self):
        http, peer = (f"127.0.0.1:{PORT + offset}" for offset in (20, 22))
        words = f"start --data-dir n1 --http {http} --peer {peer} --disk-reserve-bytes {2**62}"
        full = f"http://{http}"
        self.nodes().start([BINARY, *words.split()], full)
        with self.fails("disk_full"):
            self.connect([full]).bucket("full").increment(self.id())
        self.assertEqual(self.connect([full, SHARED[0]]).bucket("full").increment(self.id()), 1)

    def test_increments_a_watch_and_a_lock_survive_a_killed_node(self):
        nodes = self.nodes()
        endpoints = nodes.dev(PORT + 10)
        counts = self.connect(endpoints).bucket("counts", level="quorum")
        watches = [self.watch(self.connect(endpoints).bucket(b), "k") for b in ("b", "strong.b")]
        self.assertEqual([next(events).kind for events in watches], ["bookmark"] * 2)
        busy, killed = threading.Barrier(5), threading.Event()

        def count():
            counts.increment("n")
            busy.wait(PATIENCE)
            calls = [counts.increment("n") for _ in iter(killed.is_set, True)]
            return 1 + len(calls) + len([counts.increment("n") for _ in range(20)])

        def lose_the_answer(connection):
            self.assertRegex(pass_on(connection, endpoints[0]), b"^HTTP/1.1 200")
            nodes.kill(0)

        with self.connect(endpoints).bucket("strong.b").lock("job", ttl=9) as held:
            with ThreadPoolExecutor(4) as pool, serve_once(lose_the_answer) as lossy:
                counted = [pool.submit(count) for _ in range(4)]
                try:
                    busy.wait(PATIENCE)
                    self.connect([lossy, *endpoints]).bucket("counts", level="quorum").increment(
                        "n"
                    )
                finally:
                    killed.set()
            held.write({"k1": 1, "k2": 2})
            other = self.connect(endpoints[::-1])
            other.bucket("b").put("k", 3)
            self.assertEqual(changes(watches[0], 1), [("change", "k", 3)])
            self.assertEqual(changes(watches[1], 2), [("change", "k1", 1), ("change", "k2", 2)])
            with self.fails("lock_held"), other.bucket("strong.b").lock("job", wait=9):
                pass
        nodes.restart(0)
        total = 1 + sum(future.result() for future in counted)
        self.assertEqual(other.bucket("counts", level="all").get("n"), total)

    def test_sessions_and_levels_avoid_a_node_that_is_cut_off_or_paused(self):
        nodes = self.nodes()
        n1, n2, n3 = nodes.dev(PORT + 10)
        nodes.cut_off(2)
        session = Session()
        self.connect([n1]).bucket("b", level="quorum", session=session).put("k", 1)
        self.assertIsNone(self.connect([n3]).bucket("b").get("k"))
        for options in {"session": Session(session.token)}, {"level": "quorum"}:
            self.assertEqual(self.connect([n3, n2]).bucket("b", **options).get("k"), 1)
        with self.fails("session_ahead"):
            self.connect([n3], timeout=8).bucket("b", session=session).get("k")
        nodes.pause(0)
        self.assertEqual(self.connect([n1, n2], timeout=6).bucket("b").increment("n"), 1)
        with self.fails("unreachable", "unknown"):
            self.connect([n1], timeout=0.5).bucket("b").increment("n")
        with self.fails("unreachable"):
            self.connect([f"http://127.0.0.1:{PORT + 50}"], timeout=0.5).bucket("b").increment("n")

    def test_tls_and_a_token_are_checked_at_once(self):
        nodes = self.nodes()
        http, https, tls = nodes.with_tls("--require-token")
        created = nodes.run("token create t --allow read,write --bucket b --data-dir n1")
        token = json.loads(created)["token"]
        bucket = self.connect([f"https://{https}"], token=token, tls=tls).bucket("b")
        bucket.put("k", 1)
        self.assertEqual(changes(self.watch(bucket, since="start"), 1), [("change", "k", 1)])
        began = time.monotonic()
        for code, address, options in [
            ("unauthorized", https, {"tls": tls}),
            ("unreachable", https, {"token": token}),
            ("unreachable", http, {"token": token, "tls": tls}),
        ]:
            refused = self.connect([f"https://{address}"], **options).bucket("b")
            with self.fails(code):
                refused.put("k", 2)
            with self.fails(code):
                next(refused.watch())
        self.assertLess(time.monotonic() - began, PATIENCE / 4)


class WithAsyncio:
    def create(self, endpoints, **options):
        return Blocked(aio.Client(endpoints, **options))


class AsyncCalls(WithAsyncio, Calls):
    pass


class AsyncFaults(WithAsyncio, Faults):
    pass


class Package(Base):
    def test_the_readme_prints_what_it_says(self):
        environment = {**os.environ, "MERIDIAN_ENDPOINTS": ",".join(SHARED)}
        printed = subprocess.check_output([sys.executable, "readme.py"], env=environment, text=True)
        self.assertEqual(printed, Path("readme.txt").read_text())

    def test_the_type_of_the_codes_lists_those_of_a_node(self):
        document = self.connect(SHARED).request("GET", "/openapi.json").value()
        codes = document["components"]["schemas"]["Code"]["enum"]
        self.assertCountEqual(get_args(NodeCode), codes)

    def test_a_recipe_takes_the_client(self):
        queue, jobs = Queue(self.connect(SHARED), "strong.recipe", "q"), []
        queue.push("a")
        queue.work(jobs.append)
        self.assertEqual([job.value for job in jobs], ["a"])


class Tasks(unittest.IsolatedAsyncioTestCase):
    async def test_many_calls_share_few_connections_and_a_session(self):
        async with aio.Client(SHARED) as client:
            files = len(os.listdir("/dev/fd"))
            for bucket in client.bucket("many"), client.bucket("serial", session=Session()):
                counts = await asyncio.gather(*(bucket.increment("n") for _ in range(200)))
                self.assertEqual(max(counts), 200)
            self.assertEqual(counts, list(range(1, 201)))
            self.assertLessEqual(len(os.listdir("/dev/fd")), files + aio.CALLS_MAX)

    async def test_a_queue_keeps_an_item_until_its_work_is_done(self):
        async with aio.Client(SHARED) as client:
            queue, jobs, begun = aio.Queue(client, "strong.tasks", "q"), [], asyncio.Event()

            async def hang(job):
                begun.set()
                await job.lease.wait_lost()

            async def handle(job):
                jobs.append((job.key, job.value, job.attempts))

            worker = asyncio.create_task(queue.work(hang))
            keys = [await queue.push(value) for value in ("a", {"b": 1})]
            await begun.wait()
            worker.cancel()
            await asyncio.wait([worker])
            while await queue.work(handle, wait=0):
                pass
            self.assertEqual(jobs, [(keys[0], "a", 2), (keys[1], {"b": 1}, 1)])

    async def test_a_cancelled_task_gives_up_its_lock_and_its_place(self):
        async with aio.Client(SHARED) as client:
            bucket = client.bucket("strong.cancelled")
            entered = asyncio.Event()

            async def hold():
                async with bucket.lock("k", ttl=600) as held:
                    entered.set()
                    await held.lease.wait_lost()

            tasks = [asyncio.create_task(hold()) for _ in range(3)]
            await entered.wait()
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
            self.assertTrue(all(task.cancelled() for task in tasks))
            async with bucket.lock("k", value="next", wait=PATIENCE):
                self.assertEqual(await bucket.get("k"), "next")
