"""The two nodes that main.rs names, and the assertions that span them."""

import os
import time
import unittest

URLS = [f"redis://{os.environ[name]}" for name in ("REDIS_A", "REDIS_B")]
LAG_SECONDS = float(os.environ["REDIS_LAG"])
IS_ONE_REDIS = LAG_SECONDS == 0
# Queues and locks need one home, so where each region has its own, both sides use the first node.
ONE_HOME_URLS = URLS if IS_ONE_REDIS else [URLS[0]] * 2
# Allowance for a time to live of one second, or for a message.
PATIENCE_SECONDS = 10


class Workload(unittest.TestCase):
    def sees(self, read, expected, seconds=LAG_SECONDS):
        """Asserts the result of a read. Where the nodes act as one Redis, it has one attempt."""
        deadline = time.monotonic() + seconds
        while (actual := read()) != expected and time.monotonic() < deadline:
            time.sleep(0.01)
        self.assertEqual(actual, expected)

    def expires(self, read, expected):
        self.sees(read, expected, PATIENCE_SECONDS)
