"""Tests the package in programs that fork."""

import os
import socket
import subprocess
import sys
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path

from nodes import PATIENCE, PORT, Nodes

from meridian_kv import Client

HERE = Path(__file__).parent
WORKERS = 4
# Number of times that all workers are replaced. Each worker answers one request, so that none
# waits at the application's barrier for a worker that is still busy with an earlier generation.
GENERATIONS = 15


class Forks(unittest.TestCase):
    def setUp(self):
        self.nodes = Nodes()
        self.addCleanup(self.nodes.close)

    def test_the_workers_of_a_preloading_web_server_get_no_wrong_value(self):
        endpoint = self.nodes.dev(PORT + 10)[0]
        keys = [f"user{n}" for n in range(WORKERS * GENERATIONS)]
        with Client([endpoint], timeout=PATIENCE) as client:
            for key in keys:
                client.bucket("users").put(key, key)
        (tools,) = Path(os.environ["MERIDIAN_TOOLS"]).glob("packages/lib/python*/site-packages")
        listener = self.nodes.enter_context(socket.create_server(("127.0.0.1", PORT + 70)))
        options = f"--preload --workers {WORKERS} --max-requests 1 --no-control-socket"
        options += f" --bind fd://{listener.fileno()} --log-level error"
        gunicorn = [sys.executable, "-m", "gunicorn", *options.split()]
        self.nodes.environment["PYTHONPATH"] = f"{tools}:{HERE}"
        application = f"forking:application({endpoint!r}, {WORKERS})"
        self.nodes.spawn([*gunicorn, application], pass_fds=[listener.fileno()])

        def ask(key):
            with closing(HTTPConnection("127.0.0.1", PORT + 70, PATIENCE)) as connection:
                connection.request("GET", f"/{key}")
                return connection.getresponse().read().decode()

        with ThreadPoolExecutor(16) as pool:
            self.assertEqual(list(pool.map(ask, keys)), keys)

    def test_a_child_harms_no_connection_watch_or_lock_of_its_parent(self):
        http, https, _ = self.nodes.with_tls()
        self.nodes.run("cluster enable-strong --data-dir n1")
        authority = self.nodes.directory / "ca/ca.pem"
        for endpoint in f"http://{http}", f"https://{https}":
            program = [sys.executable, HERE / "forking.py", endpoint, authority]
            subprocess.run(program, check=True, timeout=2 * PATIENCE)
