"""Symfony on phpredis. The assertions are in symfony.php."""

import subprocess

from nodes import ONE_HOME_URLS, Workload


class Symfony(Workload):
    def test_a_lock_has_one_writer_or_many_readers_and_expires(self):
        self.run_php("locks")

    def test_a_tag_invalidates_only_its_items(self):
        self.run_php("tags")

    def run_php(self, function):
        command = ["php", "symfony.php", function, *(f"{url}/10" for url in ONE_HOME_URLS)]
        result = subprocess.run(command, capture_output=True, text=True, timeout=60)
        self.assertEqual((result.returncode, result.stdout + result.stderr), (0, ""))
