"""Task queues, with the producer at one node and the workers at the other.

Each library has an application in queues/, and all of them have the same task. It appends its
process id and the time to the file $JOURNAL/NAME, and returns NAME in capitals. The task `broken`
always fails, `flaky` fails at first, and `stuck` hangs at first. A task has two attempts.

A producer reads calls as lines of JSON, and prints each result as one:

    ["enqueue", NAME, DELAY_SECONDS]    returns the id of the task
    ["outcome", ID]                     waits for the task, and returns its result or "failed"
"""

import atexit
import json
import os
import select
import signal
import time
from contextlib import suppress
from pathlib import Path
from subprocess import PIPE, Popen
from tempfile import TemporaryDirectory

from nodes import ONE_HOME_URLS, Workload
from redis import Redis

DATABASE = os.environ.get("QUEUE_DATABASE", "7")
PRODUCER_URL, WORKER_URL = (f"{url}/{DATABASE}" for url in ONE_HOME_URLS)
# Allowance for the start of a worker, and for a library to notice a lost one.
TASK_SECONDS = 40
# The libraries log many errors of the server and go on.
SERVER_ERROR = r"\bERR |WRONGTYPE|(Response|Reply|Command|Connection|Timeout)Error"


def kill(process):
    """Kills a process with its children."""
    if process.returncode is None:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()


class QueuePromises:
    # The counts of the library's own statistics after two tasks have succeeded and one has failed.
    final_counts = None

    def setUp(self):
        with Redis.from_url(PRODUCER_URL) as client:
            client.flushdb()
        self.journal = Path(self.enterContext(TemporaryDirectory()))
        self.log = self.enterContext((self.journal / "log").open("a"))
        self.addCleanup(lambda: self.assertNotRegex(self.logged(), SERVER_ERROR))
        self.producer = self.start(self.produce, PRODUCER_URL, stdin=PIPE, stdout=PIPE)

    def test_two_workers_run_each_task_once(self):
        names = [f"task-{number}" for number in range(30)]
        tasks = [self.call("enqueue", name, 0) for name in names[:15]]
        self.start_worker()
        self.start_worker()
        self.assertEqual(self.call("outcome", tasks[0]), "TASK-0")
        tasks += [self.call("enqueue", name, 0) for name in names[15:]]
        self.assertEqual(self.outcomes(tasks), [name.upper() for name in names])
        self.assertEqual([len(self.runs(name)) for name in names], [1] * 30)

    def test_tasks_are_retried_and_delayed(self):
        self.start_worker()
        tasks = [self.call("enqueue", name, 0) for name in ("flaky", "broken")]
        self.sees(lambda: bool(self.runs("broken")), True, TASK_SECONDS)
        enqueued = time.time()
        tasks.append(self.call("enqueue", "late", 2))
        self.assertEqual(self.outcomes(tasks), ["FLAKY", "failed", "LATE"])
        self.assertEqual([len(self.runs(name)) for name in ("flaky", "broken", "late")], [2, 2, 1])
        # RQ rounds the time down to a second.
        self.assertGreater(self.runs("late")[0][1], enqueued + 1)
        if self.final_counts:
            self.assertEqual(self.call("counts"), dict(self.final_counts))

    def test_a_worker_is_killed_during_a_task(self):
        worker = self.start_worker()
        stuck = self.call("enqueue", "stuck", 0)
        self.sees(lambda: len(self.runs("stuck")), 1, TASK_SECONDS)
        kill(worker)
        self.after_kill()
        self.start_worker()
        self.assertEqual(self.call("outcome", self.call("enqueue", "next", 0)), "NEXT")
        self.check_lost_task(stuck)

    def after_kill(self):
        pass

    def check_lost_task(self, task):
        self.assertEqual(self.call("outcome", task), "STUCK")
        self.assertEqual(len(self.runs("stuck")), 2)

    def start_worker(self):
        return self.start(self.work, WORKER_URL, stdout=self.log)

    def start(self, command, url, **streams):
        process = Popen(
            ["sh", "-c", f"exec {command}"],
            cwd=Path(__file__).with_name("queues"),
            env=os.environ
            | {"REDIS_URL": url, "JOURNAL": str(self.journal), "PYTHONDONTWRITEBYTECODE": "1"},
            stderr=self.log,
            text=True,
            start_new_session=True,
            **streams,
        )
        self.enterContext(process)
        self.addCleanup(kill, process)
        # Ctrl-C skips the cleanups, and does not reach another session.
        atexit.register(kill, process)
        return process

    def call(self, *words):
        print(json.dumps(words), file=self.producer.stdin, flush=True)
        is_ready, _, _ = select.select([self.producer.stdout], [], [], TASK_SECONDS)
        line = is_ready and self.producer.stdout.readline()
        if not line:
            self.fail(f"no answer to {words}:\n{self.logged()}")
        return json.loads(line)

    def outcomes(self, tasks):
        return [self.call("outcome", task) for task in tasks]

    def runs(self, name):
        """Returns the process id and the time of each attempt of a task."""
        with suppress(FileNotFoundError):
            lines = (self.journal / name).read_text().splitlines()
            return [(int(pid), float(start)) for pid, start in map(str.split, lines)]
        return []

    def logged(self):
        return (self.journal / "log").read_text()


class Celery(QueuePromises, Workload):
    produce = '"$CLIENTS/python/bin/python" celery_app.py'
    work = '"$CLIENTS/python/bin/celery" --app celery_app worker --concurrency 1 --hostname $$@test'


class RQ(QueuePromises, Workload):
    produce = '"$CLIENTS/python/bin/python" rq_app.py'
    work = '"$CLIENTS/python/bin/rq" worker --with-scheduler --url "$REDIS_URL"'

    def after_kill(self):
        # RQ runs each task in a process group of its own.
        os.kill(self.runs("stuck")[0][0], signal.SIGKILL)
        self.call("expire_heartbeats")


class Dramatiq(QueuePromises, Workload):
    produce = '"$CLIENTS/python/bin/python" dramatiq_app.py'
    work = '"$CLIENTS/python/bin/dramatiq" dramatiq_app --processes 1 --threads 2'


class Arq(QueuePromises, Workload):
    produce = '"$CLIENTS/arq/bin/python" arq_app.py'
    work = '"$CLIENTS/arq/bin/arq" arq_app.Worker'


class BullMQ(QueuePromises, Workload):
    produce = 'node "$CLIENTS/node/bull.mjs" bullmq produce'
    work = 'node "$CLIENTS/node/bull.mjs" bullmq work'
    final_counts = (("completed", 2), ("failed", 1))

    def test_many_tasks_are_cleaned_and_drained(self):
        for delay in (0, 0, 0, 60):
            self.assertEqual(self.call("enqueueMany", 250, delay), 250)
        self.assertEqual(self.call("clean", "wait", 500), 500)
        self.assertEqual(self.call("counts"), {"waiting": 250, "delayed": 250})
        self.call("drain")
        self.assertEqual(self.call("counts"), {})


class Bull(BullMQ):
    produce = 'node "$CLIENTS/node/bull.mjs" bull produce'
    work = 'node "$CLIENTS/node/bull.mjs" bull work'


class Sidekiq(QueuePromises, Workload):
    produce = "/usr/bin/ruby sidekiq_app.rb"
    work = "/usr/bin/sidekiq --require ./sidekiq_app.rb --concurrency 2"
    final_counts = (("dead_size", 1),)

    def check_lost_task(self, task):
        """Asserts that the task is gone, because Sidekiq removes it before it runs."""
        self.assertEqual((self.call("counts"), len(self.runs("stuck"))), ({}, 1))
