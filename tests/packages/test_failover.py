"""Tests which endpoint gets a request, and with which pin, against scripted endpoints."""

import asyncio
import re
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import patch

from blocked import Blocked
from nodes import PATIENCE, PORT, Mock, problem

from meridian_kv import Batch, Client, Edit, MeridianError, aio
from meridian_kv.recipes import endpoints

OK = (200, 1, None)
PUSHED = (200, {"id": "7"}, None)
OLD_NODE = problem(400, "unknown_parameter", detail="unknown header `meridian-pin`")
# An endpoint at which nothing listens.
CLOSED = f"http://127.0.0.1:{PORT + 69}"


def wants(pin):
    return problem(428, "pin_required", pin=pin)


class Blocking(unittest.TestCase):
    def create(self, urls, timeout):
        return Client(urls, timeout=timeout)

    def connect(self, *scripts, timeout=PATIENCE, before=()):
        """Returns a bucket, and an endpoint for each list of answers."""
        mocks = [Mock(PORT + 60 + n, *answers) for n, answers in enumerate(scripts)]
        for mock in mocks:
            self.addCleanup(mock.close)
        self.client = self.create([*before, *(mock.url for mock in mocks)], timeout)
        self.addCleanup(self.client.close)
        return self.client.bucket("b"), *mocks

    def error(self, call, *args):
        with self.assertRaises(MeridianError) as raised:
            call(*args)
        return raised.exception

    def test_only_the_refused_call_goes_elsewhere(self):
        codes = ["no_majority", "rights_unreachable", "not_ready"]
        script = [answer for code in codes for answer in (problem(503, code), OK)]
        bucket, _, _ = self.connect(script, [(200, 2, None)])
        self.assertEqual([bucket.get("k") for _ in script], [2, 1] * 3)

    def test_a_node_that_is_not_ready_is_left_until_it_is(self):
        bucket, first, _ = self.connect([problem(503, "not_ready"), OK], [(200, 2, None)])
        first.is_ready = False
        self.assertEqual([bucket.get("k") for _ in range(3)], [2] * 3)
        first.is_ready = True
        deadline = time.monotonic() + PATIENCE
        while bucket.get("k") == 2:
            self.assertLess(time.monotonic(), deadline)

    def test_a_call_that_was_only_refused_ends_with_the_refusal(self):
        waits = []

        def refuse(request):
            waits.append(int(re.search(r"timeout=(\d+)ms", request.path)[1]))
            threading.Event().wait(waits[-1] / 1000)
            return problem(503, "rights_unreachable")

        bucket, _ = self.connect([refuse], timeout=3, before=[CLOSED])
        error = self.error(bucket.increment_bounded, "k", -1)
        self.assertEqual((error.code, error.outcome), ("rights_unreachable", "not_applied"))
        self.assertLessEqual(sum(waits), 3000)

    def test_no_connection_is_used_after_a_network_error_or_its_age_limit(self):
        together = threading.Barrier(4)

        def meet(_):
            together.wait(PATIENCE)
            return OK

        bucket, node = self.connect([meet])
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(bucket.get, "abcd"))
        node.answers = [None, OK]
        bucket.get("k")
        with patch.object(endpoints, "IDLE_MAX", 0):
            bucket.get("k")
        bucket.get("k")
        *old, failed, new, reused, last = [port for _, _, port in node.requests]
        self.assertEqual([failed in old, new in old, reused == new, last == new], [1, 0, 1, 0])

    def test_an_unknown_code_is_an_error_like_any_other(self):
        bucket, _ = self.connect([problem(409, "from_the_future")])
        self.assertEqual(self.error(bucket.get, "k").code, "from_the_future")

    def test_only_writes_that_cannot_merge_have_the_last_pin(self):
        bucket, node = self.connect([wants("a"), (200, {"id": "7"}, "b"), (200, 1, "c"), OK])
        bucket.push("k", 1)
        bucket.increment("k")
        bucket.json_remove("k", ["items", "-1"])
        bucket.json_push("k", "items", 1)
        self.client.bucket("other").increment_bounded("k", 1)
        self.assertEqual(node.sent("Meridian-Pin"), ["new", "a", "b", "c", "c", "new"])
        self.assertEqual(len(set(node.sent("Idempotency-Key"))), 5)
        node.requests.clear()
        bucket.add_score("k", "a")
        bucket.json_increment("k", "n")
        bucket.edit("k", Edit().increment("n"))
        self.client.bucket("strong.b").increment("k")
        node.answers = [(200, {"results": [{"status": 204}]}, None)]
        for atomic in False, True:
            self.client.batch(Batch().push("b", "k", 1), atomic=atomic)
        self.assertEqual(node.sent("Meridian-Pin"), [None] * 5 + ["c"])

    def test_a_write_keeps_its_pin_after_an_unknown_outcome(self):
        lost = problem(504, "outcome_unknown", "unknown", pin="b")
        scripts = [wants("a"), lost, wants("b")], [OLD_NODE, wants("c")]
        bucket, first, second = self.connect(*scripts, timeout=3)
        error = self.error(bucket.push, "k", 1)
        self.assertEqual(
            (error.code, error.outcome, error.pin), ("outcome_unknown", "unknown", "a")
        )
        self.assertEqual({*first.sent("Meridian-Pin")[1:], *second.sent("Meridian-Pin")}, {"a"})
        keys = {*first.sent("Idempotency-Key"), *second.sent("Idempotency-Key")}
        self.assertEqual(keys, {error.idempotency_key})

    def test_a_repeat_has_the_key_and_the_pin_and_stays_unknown_if_it_is_refused(self):
        lost, full = problem(500, "internal", "unknown"), problem(413, "request_too_large")
        bucket, node = self.connect([wants("a"), lost, full, PUSHED, lost])
        error = self.error(self.client.repeat, self.error(bucket.push, "k", 1))
        self.assertEqual((error.code, error.outcome), ("request_too_large", "unknown"))
        self.client.repeat(error)
        self.assertEqual(node.sent("Meridian-Pin"), ["new", "a", "a", "a"])
        self.assertEqual(set(node.sent("Idempotency-Key")), {error.idempotency_key})
        # Two repeats of a write without a pin could take two pins.
        error = self.error(self.client.bucket("other").push, "k", 1)
        self.assertRaises(ValueError, self.client.repeat, error)

    def test_a_wrong_clock_and_a_failed_read_have_applied_nothing(self):
        expired = problem(409, "idempotency_expired", "unknown")
        bucket, _ = self.connect([expired, problem(500, "internal", "unknown"), expired])
        error = self.error(bucket.json_increment, "k", "n")
        self.assertEqual((error.outcome, "clock" in str(error)), ("not_applied", True))
        error = self.error(self.client.repeat, self.error(bucket.json_increment, "k", "n"))
        self.assertEqual((error.outcome, "clock" in str(error)), ("unknown", False))
        self.assertEqual(self.error(bucket.get, "k").outcome, "not_applied")

    def test_an_unanswered_attempt_without_a_real_pin_binds_nothing(self):
        bucket, _, second = self.connect([None], [wants("a"), wants("b"), PUSHED])
        self.assertEqual(bucket.push("k", 1), "7")
        self.assertEqual(second.sent("Meridian-Pin"), ["new", "a", "b"])

    def test_without_pins_a_write_stays_at_its_endpoint(self):
        for refusal in OLD_NODE, wants(None):
            script = [refusal, None, PUSHED, (200, {"id": "8"}, "a"), PUSHED]
            bucket, first, second = self.connect(script, [PUSHED])
            self.assertEqual([bucket.push("k", 1) for _ in range(3)], ["7", "8", "7"])
            self.assertEqual(first.sent("Meridian-Pin"), ["new", None, None, None, "a"])
            self.assertEqual(second.requests, [])
            self.doCleanups()

    def test_an_operation_that_a_lost_attempt_may_have_applied_is_unknown(self):
        refused = {"status": 503, "code": "overloaded", "outcome": "not_applied"}
        self.connect([None, (200, {"results": [refused]}, None)])
        (result,) = self.client.batch(Batch().put("b", "k", 1))
        self.assertEqual(result.error.outcome, "unknown")


class WithAsyncio(Blocking):
    def create(self, urls, timeout):
        return Blocked(aio.Client(urls, timeout=timeout))

    def test_calls_that_wait_do_not_hold_up_others(self):
        released = threading.Event()

        def answer(request):
            if request.command == "POST":
                released.wait(PATIENCE)
            return OK

        async def run(url):
            async with aio.Client([url], timeout=10 * PATIENCE) as client:
                bucket = client.bucket("b")
                sales = [asyncio.create_task(bucket.increment_bounded("k", -1)) for _ in range(200)]
                await asyncio.create_task(bucket.get("k"))
                self.assertFalse(any(sale.done() for sale in sales))
                released.set()
                await asyncio.gather(*sales)

        asyncio.run(run(self.connect([answer])[1].url))
