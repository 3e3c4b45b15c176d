"""Nodes for the tests of the Python package, from the binary in MERIDIAN_BIN."""

import json
import os
import re
import signal
import socket
import ssl
import subprocess
import threading
import time
from contextlib import ExitStack, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import takewhile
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
        # A new node counts for a level only after it has heard from all others.
        check = [BINARY, "cluster", "status", "--check", "--endpoint", self.nodes[0]["http"]]
        end = time.monotonic() + PATIENCE
        while subprocess.run(check, env=self.environment, capture_output=True).returncode:
            assert time.monotonic() < end, "the cluster is not healthy"
        return [node["http"] for node in self.nodes]

    def start(self, command, endpoint):
        """Starts a node, and returns its process id when it is ready."""
        with open(self.directory / "log", "a") as log:
            node = self.spawn(command, stdout=log, stderr=log)
        with Client([endpoint], timeout=PATIENCE) as client:
            client.request("GET", "/readyz")
        return node.pid

    def with_tls(self, *options):
        """Starts one node. Returns its HTTP and HTTPS addresses, and a context that trusts it."""
        self.run("tls init --dir ca")
        self.run("tls issue n1 --dir ca --out tls")
        http, https, peer = (f"127.0.0.1:{PORT + 20 + n}" for n in range(3))
        words = f"start --name n1 --data-dir n1 --tls-dir tls --http {http} --https {https}"
        self.start([BINARY, *words.split(), "--peer", peer, *options], f"http://{http}")
        return http, https, ssl.create_default_context(cafile=self.directory / "ca/ca.pem")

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


def problem(status, code, outcome="not_applied", pin=None, detail=""):
    """Returns an error as the answer of a `Mock`."""
    return status, {"code": code, "detail": detail, "outcome": outcome}, pin


class Mock(ThreadingHTTPServer):
    """An endpoint that gives `answers` in turn, and then always the last one.

    An answer is (status, JSON, pin), None to close the connection, or a function of the request.
    """

    request_queue_size = 1024

    def __init__(self, port, *answers):
        super().__init__(("127.0.0.1", port), MockHandler)
        self.url = f"http://127.0.0.1:{port}"
        self.answers = list(answers)
        self.is_ready = True
        # The target, the headers and the client's port of each request, without the probes.
        self.requests = []
        threading.Thread(target=self.serve_forever, args=(0.01,), daemon=True).start()

    def close(self):
        self.shutdown()
        self.server_close()

    def sent(self, header):
        return [headers[header] for _, headers, _ in self.requests]


class MockHandler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        mock = self.server
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.path == "/readyz":
            answer = (200, {}, None) if mock.is_ready else problem(503, "not_ready")
        else:
            mock.requests.append((self.path, self.headers, self.client_address[1]))
            answer = mock.answers.pop(0) if mock.answers[1:] else mock.answers[0]
            answer = answer(self) if callable(answer) else answer
        if answer is None:
            self.close_connection = True
            return
        status, value, pin = answer
        body = json.dumps(value).encode()
        self.send_response(status)
        self.send_header("Content-Type", f"application/{'problem+' if status >= 400 else ''}json")
        self.send_header("Content-Length", str(len(body)))
        if pin:
            self.send_header("Meridian-Pin", pin)
        self.end_headers()
        self.wfile.write(body)

    do_POST = do_PUT = do_GET

    def log_message(self, *_):
        """Prints nothing."""


def pass_on(connection, endpoint):
    """Passes a request with a JSON object to a node. Returns the answer."""
    request = b""
    while not request.endswith(b"}"):
        request += connection.recv(65536)
    with socket.create_connection(("127.0.0.1", urlsplit(endpoint).port)) as node:
        node.sendall(request)
        with node.makefile("rb") as answer:
            head = b"".join(takewhile(bytes.strip, answer))
            length = int(re.search(rb"(?i)content-length: (\d+)", head)[1])
            return head + b"\r\n" + answer.read(length)
