"""Runs the workloads on each topology: run.py MERIDIAN REDIS_SERVER NODE_DIRECTORY [TOPOLOGY...]

A workload gets two addresses in REDIS_A and REDIS_B. With REDIS_LAG=0 it may not wait between a
write at one and a read at the other. The topology `redis` checks the workloads themselves.
"""

import contextlib
import os
import random
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import redis

HERE = Path(__file__).resolve().parent
PORTS = range(24000, 25000)
START_SECONDS = 60
WORKLOADS_SECONDS = 600
# The regions of the two nodes, their options, and the seconds that a read may wait for a write.
TOPOLOGIES = {
    "redis": ([], [], 0),
    "one-region": (["eu", "eu"], [], 0),
    "two-regions": (["eu", "us"], [], 10),
    "one-home": (["eu", "us"], ["--redis-home", "cluster"], 0),
}


def free_addresses():
    for port in random.sample(PORTS, len(PORTS)):
        try:
            for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
                with socket.socket(type=kind) as probe:
                    probe.bind(("127.0.0.1", port))
        except OSError:
            continue
        yield f"127.0.0.1:{port}"


def commands(topology, meridian, redis_server):
    """Returns the commands of the servers, and the two addresses."""
    regions, options, _ = TOPOLOGIES[topology]
    free = free_addresses()
    if not regions:
        address = next(free)
        host, port = address.split(":")
        return [[redis_server, "--bind", host, "--port", port, "--save", ""]], [address, address]
    addresses = [next(free), next(free)]
    peers = [next(free), next(free)]
    nodes = [
        [
            *(meridian, "start", "--name", f"n{n + 1}", "--region", region),
            *("--data-dir", f"n{n + 1}", "--http", next(free), "--redis", addresses[n]),
            *("--peer", peers[n], "--join", peers[1 - n], *options),
        ]
        for n, region in enumerate(regions)
    ]
    return nodes, addresses


@contextlib.contextmanager
def running(command, directory, log):
    environment = os.environ | {"XDG_DATA_HOME": directory}
    process = subprocess.Popen(command, cwd=directory, env=environment, stdout=log, stderr=log)
    try:
        yield process
    finally:
        process.kill()
        process.wait()


def await_replication(addresses, servers):
    """Waits until a write at each address is seen at the other."""
    clients = [
        redis.Redis.from_url(f"redis://{address}", socket_timeout=5) for address in addresses
    ]
    deadline = time.monotonic() + START_SECONDS
    cause = None
    while time.monotonic() < deadline and all(server.poll() is None for server in servers):
        try:
            for number, client in enumerate(clients):
                client.set(f"ready:{number}", 1)
            if all(client.exists("ready:0", "ready:1") == 2 for client in clients):
                return
        except redis.RedisError as error:
            cause = error
        time.sleep(0.1)
    raise RuntimeError("the servers have not become ready") from cause


def run_workloads(addresses, lag, node_directory):
    first, second = addresses
    environment = os.environ | {"REDIS_A": first, "REDIS_B": second, "REDIS_LAG": str(lag)}
    suites = [
        ([sys.executable, "-B", "-m", "unittest", "--verbose"], HERE),
        (["node", "--test-reporter=spec", "workloads.mjs"], node_directory),
    ]
    codes = [
        subprocess.run(command, cwd=cwd, env=environment, timeout=WORKLOADS_SECONDS).returncode
        for command, cwd in suites
    ]
    return not any(codes)


def passes(topology, meridian, redis_server, node_directory):
    print(f"== {topology}", flush=True)
    with contextlib.ExitStack() as stack:
        directory = stack.enter_context(tempfile.TemporaryDirectory())
        log = stack.enter_context(open(Path(directory, "log"), "a"))
        starts, addresses = commands(topology, meridian, redis_server)
        servers = [stack.enter_context(running(start, directory, log)) for start in starts]
        passed = False
        try:
            await_replication(addresses, servers)
            passed = run_workloads(addresses, TOPOLOGIES[topology][2], node_directory)
        finally:
            if not passed:
                print(f"The log of the servers:\n{Path(log.name).read_text()}", flush=True)
        return passed


def main():
    meridian, redis_server, node_directory, *chosen = sys.argv[1:]
    if not set(chosen) <= set(TOPOLOGIES):
        sys.exit(f"The topologies are: {' '.join(TOPOLOGIES)}")
    # Node looks for packages beside the file that imports them.
    shutil.copy(HERE / "workloads.mjs", node_directory)
    results = {
        topology: passes(topology, meridian, redis_server, node_directory)
        for topology in chosen or TOPOLOGIES
    }
    for topology, passed in results.items():
        replay = f"FAILED. To repeat it: make redis-clients TOPOLOGIES={topology}"
        print(f"{topology:12} {'ok' if passed else replay}")
    sys.exit(0 if all(results.values()) else 1)


if __name__ == "__main__":
    main()
