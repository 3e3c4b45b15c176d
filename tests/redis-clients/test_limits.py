"""The rate limits of `limits`, and the locks of redis-py and python-redis-lock."""

from concurrent.futures import ThreadPoolExecutor

import redis_lock
from limits import parse
from limits.storage import storage_from_string
from limits.strategies import (
    FixedWindowRateLimiter,
    MovingWindowRateLimiter,
    SlidingWindowCounterRateLimiter,
)
from nodes import IS_ONE_REDIS, ONE_HOME_URLS, PATIENCE_SECONDS, URLS, Workload
from redis import Redis
from redis.exceptions import LockNotOwnedError


class LimitPromises:
    def setUp(self):
        self.limiters = [self.strategy(storage_from_string(f"{url}/4")) for url in URLS]

    def remaining(self, limit):
        return [each.get_window_stats(limit, self.id()).remaining for each in self.limiters]

    def test_a_limit_admits_exactly_its_number(self):
        limit = parse("10/hour")
        for number in range(10):
            self.assertTrue(self.limiters[number % 2].hit(limit, self.id()))
            self.sees(lambda: self.remaining(limit), [9 - number] * 2)
        self.assertEqual([each.test(limit, self.id()) for each in self.limiters], [False, False])
        self.assertFalse(self.limiters[0].hit(limit, self.id()))
        self.assertTrue(self.limiters[1].hit(limit, "another client"))

    def test_concurrent_hits_are_counted(self):
        # Regions that do not wait for each other may admit more, so there the limit is not reached.
        amount = 25 if IS_ONE_REDIS else 100
        limit = parse(f"{amount}/hour")
        with ThreadPoolExecutor(8) as pool:
            admitted = sum(pool.map(lambda each: each.hit(limit, self.id()), self.limiters * 30))
        self.assertEqual(admitted, min(amount, 60))
        # If two regions open the window with SET at once, one SET wins, and the other hit is lost.
        losses = [0, 1] if self.opens_with_set and not IS_ONE_REDIS else [0]
        outcomes = [[amount - admitted + lost] * 2 for lost in losses]
        self.sees(lambda: self.remaining(limit) in outcomes, True)

    def test_a_later_window_admits_again(self):
        limit = parse("2 per 2 seconds")
        a, b = self.limiters
        self.assertTrue(a.hit(limit, self.id(), cost=2))
        self.sees(lambda: b.test(limit, self.id()), False)
        self.expires(lambda: b.test(limit, self.id()), True)
        self.assertTrue(b.hit(limit, self.id()))
        self.expires(lambda: self.remaining(limit), [2, 2])

    def test_a_limit_can_be_cleared_and_the_storage_reset(self):
        limit = parse("5/hour")
        a, b = self.limiters
        for forget in (lambda: b.clear(limit, self.id()), b.storage.reset):
            self.assertTrue(a.hit(limit, self.id(), cost=5))
            self.sees(lambda: self.remaining(limit), [0, 0])
            forget()
            self.sees(lambda: self.remaining(limit), [5, 5])


class FixedWindow(LimitPromises, Workload):
    strategy = FixedWindowRateLimiter
    opens_with_set = False


class SlidingWindow(LimitPromises, Workload):
    strategy = SlidingWindowCounterRateLimiter
    opens_with_set = True


class MovingWindow(LimitPromises, Workload):
    strategy = MovingWindowRateLimiter
    opens_with_set = False


class Lock(Workload):
    def setUp(self):
        self.a, self.b = (self.enterContext(Redis.from_url(f"{url}/5")) for url in URLS)

    def test_a_lock_excludes_until_its_owner_releases_it(self):
        mine, theirs = self.a.lock("job", timeout=60), self.b.lock("job", timeout=60)
        self.assertTrue(mine.acquire(blocking=False))
        self.sees(theirs.locked, True)
        self.assertFalse(theirs.acquire(blocking=False))
        mine.extend(600)
        self.sees(lambda: self.b.ttl("job") > 600, True)
        mine.release()
        self.sees(lambda: theirs.acquire(blocking=False), True)

    def test_an_expired_lock_goes_to_the_next_owner(self):
        mine, theirs = self.a.lock("lease", timeout=2), self.b.lock("lease", timeout=60)
        self.assertTrue(mine.acquire(blocking=False))
        self.sees(theirs.locked, True)
        self.expires(lambda: theirs.acquire(blocking=False), True)
        self.sees(mine.owned, False)
        self.assertRaises(LockNotOwnedError, mine.release)
        self.assertTrue(theirs.owned())

    def test_updates_under_a_lock_are_not_lost(self):
        def deposit(client):
            with client.lock("account", timeout=60, sleep=0.005, blocking_timeout=60):
                client.set("balance", int(client.get("balance") or 0) + 1)

        # A lock is exclusive only among the clients of one home.
        clients = [self.a, self.b if IS_ONE_REDIS else self.a]
        with ThreadPoolExecutor(6) as pool:
            list(pool.map(deposit, clients * 30))
        self.sees(lambda: self.b.get("balance"), b"60")


class BlockingLock(Workload):
    """python-redis-lock, whose waiters block on a list."""

    def setUp(self):
        self.a, self.b = (
            self.enterContext(Redis.from_url(f"{url}/9", socket_timeout=PATIENCE_SECONDS))
            for url in ONE_HOME_URLS
        )

    def test_a_waiter_times_out_while_the_lock_is_held(self):
        mine, theirs = (redis_lock.Lock(client, "job", expire=60) for client in (self.a, self.b))
        self.assertTrue(mine.acquire(blocking=False))
        self.assertFalse(theirs.acquire(timeout=1))
        self.assertEqual(theirs.get_owner_id(), mine.id)
        self.assertRaises(redis_lock.NotAcquired, theirs.release)
        mine.extend(600)
        self.assertGreater(self.b.ttl("lock:job"), 60)
        redis_lock.reset_all(self.a)
        self.assertTrue(theirs.acquire(blocking=False))

    def test_each_release_wakes_a_waiter(self):
        # A waiter that misses its signal blocks for longer than its socket allows.
        def deposit(client):
            with redis_lock.Lock(client, "account", expire=60):
                client.set("balance", int(client.get("balance") or 0) + 1)

        with ThreadPoolExecutor(6) as pool:
            list(pool.map(deposit, [self.a, self.b] * 30))
        self.assertEqual(self.b.get("balance"), b"60")
