"""The task and the producer that the Python applications share. See ../test_queues.py."""

import json
import os
import sys
import time
from pathlib import Path

URL = os.environ["REDIS_URL"]


def perform(name):
    journal = Path(os.environ["JOURNAL"], name)
    is_first = not journal.exists()
    with journal.open("a") as file:
        file.write(f"{os.getpid()} {time.time()}\n")
    if name == "broken" or (name == "flaky" and is_first):
        raise RuntimeError("planned failure")
    if name == "stuck" and is_first:
        time.sleep(60)
    return name.upper()


def produce(**functions):
    for line in sys.stdin:
        name, *arguments = json.loads(line)
        print(json.dumps(functions[name](*arguments)), flush=True)
