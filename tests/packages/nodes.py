"""Nodes for the tests of the Python package, from the binary in MERIDIAN_BIN."""

import json
import os
import signal
import socket
import subprocess
import threading
from contextlib import ExitStack, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.parse import urlsplit

from meridian_kv import Client

BINARY = os.environ["MERIDIAN_BIN"]
# The tests use the 250 ports from this one on.
PORT = 23000
# Seconds after which a wait counts as failed.
PATIENCE = 60


class Nodes(ExitStack):
    """A directory, and processes that end with it."""

    def __init__(self):
        super().__init__()
        self.directory = Path(self.enter_context(TemporaryDirectory()))
        # A node takes every variable that begins with MERIDIAN_ for an option.
        self.environment = {"PATH": os.environ["PATH"], "XDG_DATA_HOME": str(self.directory)}

    def run(self, words):
        command = [BINARY, *words.split()]
        return subprocess.check_output(command, cwd=self.directory, env=self.environment, text=True)

    def spawn(self, command, **options):
        started = subprocess.Popen(command, cwd=self.directory, env=self.environment, **options)
        self.enter_context(started)
        self.callback(started.terminate)
        return started

    def dev(self, port):
        """Starts three nodes, and returns their endpoints."""
        words = f"dev --faults --http-base {port} --data-dir {self.directory}/dev"
        dev = self.spawn([BINARY, *words.split()], stdout=subprocess.PIPE, text=True)
        assert "ready\n" in dev.stdout, "meridian dev has ended"
        self.nodes = json.loads((self.directory / "dev/endpoints.json").read_text())["nodes"]
        return [node["http"] for node in self.nodes]

    def start(self, command, endpoint):
        """Starts a node, and returns its process id when it is ready."""
        with open(self.directory / "log", "a") as log:
            node = self.spawn(command, stdout=log, stderr=log)
        with Client([endpoint], timeout=PATIENCE) as client:
            client.request("GET", "/readyz")
        return node.pid

    def kill(self, index):
        os.kill(self.nodes[index]["pid"], signal.SIGKILL)

    def restart(self, index):
        node = self.nodes[index]
        node["pid"] = self.start(node["command"], node["http"])

    def pause(self, index):
        os.kill(self.nodes[index]["pid"], signal.SIGSTOP)
        self.callback(os.kill, self.nodes[index]["pid"], signal.SIGCONT)

    def cut_off(self, index):
        node = self.nodes[index]
        with Client([node["http"]]) as client:
            body = json.dumps({"cut": [node["id"]]}).encode()
            client.request("PUT", "/v1/dev/links", body, repeatable=True)


@contextmanager
def serve_once(serve):
    """Yields an endpoint that passes its first connection to `serve`, and then closes."""
    server = socket.create_server(("127.0.0.1", PORT + 50))
    served = []

    def run():
        with server, server.accept()[0] as connection:
            serve(connection)
            served.append(True)

    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    yield f"http://127.0.0.1:{PORT + 50}"
    thread.join(PATIENCE)
    assert served, "the endpoint was used"


def pass_on(connection, endpoint):
    """Passes a request with a JSON object to a node. Returns the beginning of the answer."""
    request = b""
    while not request.endswith(b"}"):
        request += connection.recv(65536)
    with socket.create_connection(("127.0.0.1", urlsplit(endpoint).port)) as node:
        node.sendall(request)
        return node.recv(65536)
