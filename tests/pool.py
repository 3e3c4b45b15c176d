"""Runs the tests of compiled test programs side by side, each in a process of its own.

    pool.py DIRECTORY GROUP
    pool.py DIRECTORY groups      prints the groups that have a test to run

DIRECTORY holds cargo's JSON messages about the programs, in `programs.json`. The time of each test
is written to `GROUP.times` there, and the next run starts the longest tests first.

The group `planted` has the tests of `promises.txt`, with the binary `planted/meridian` in
DIRECTORY. Each must fail.
"""

import json
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from dataclasses import dataclass, replace
from pathlib import Path
from types import FrameType
from typing import IO

# The number of tests of each group that run at a time.
JOBS = {"computing": 2, "waiting": int(os.environ.get("TEST_JOBS", "12")), "timed": 3, "quiet": 1}
JOBS["planted"] = JOBS["waiting"]
# Only the tests with this text in their names run. Their output is shown even if they pass.
ONLY = os.environ.get("ONLY", "")
# These programs neither wait nor read a clock, so they can run at the lowest priority.
COMPUTING = {"decoders", "engine", "listing", "long", "schedules"}
# `cargo test` runs these programs too, apart from the tests whose names begin with `heavy_`.
SHARED = {"api", "decoders", "engine"}
# These tests need the previous release, so only `make upgrade-test` runs them.
UPGRADE = "clients::previous::"
# A test that takes longer hangs. It is killed, and fails. Computing tests get only the processor
# time that the build and the other tests leave.
SECONDS_MAX = {"computing": 3600, "waiting": 1200, "timed": 1200, "quiet": 1200, "planted": 1200}
# The lines in which a test, or a script that it runs, says why it has failed.
REASON = re.compile(r"^(?:.* panicked at .*\n|\w*Error\b|\S+: Timeout ).*", re.MULTILINE)


@dataclass(frozen=True)
class Test:
    """One test function."""

    program: str
    name: str
    executable: str
    directory: Path
    # The planted bug of the nodes, and a text of the failure that it must cause.
    bug: str = ""
    symptom: str = ""

    def __str__(self) -> str:
        return f"{self.program}::{self.name}" + (f"+{self.bug}" if self.bug else "")

    def is_in_cargo_test(self) -> bool:
        """Returns true if `make test` has run this test already."""
        return self.program in SHARED and not self.name.rpartition("::")[2].startswith("heavy_")

    def group(self) -> str:
        """Returns the group that runs this test."""
        function = self.name.rpartition("::")[2]
        if self.bug:
            return "planted"
        if function.startswith("timed_"):
            return "quiet" if function.startswith("timed_quiet_") else "timed"
        return "computing" if self.program in COMPUTING else "waiting"


@dataclass
class Running:
    """A test that has been started."""

    test: Test
    process: subprocess.Popen[bytes]
    output: IO[bytes]
    began: float


def list_tests(messages: Path) -> list[Test]:
    """Returns the tests of all programs that cargo has built."""
    tests = []
    for message in map(json.loads, messages.read_text().splitlines()):
        if message["reason"] != "compiler-artifact" or not message["profile"]["test"]:
            continue
        executable = message["executable"]
        directory = Path(message["manifest_path"]).parent
        listed = subprocess.check_output([executable, "--list", "--format=terse"], text=True)
        for line in listed.splitlines():
            name = line.removesuffix(": test")
            tests.append(Test(message["target"]["name"], name, executable, directory))
    return tests


def with_bugs(tests: list[Test]) -> list[Test]:
    """Returns the tests of `promises.txt`, each with its planted bug."""
    by_name = {str(test): test for test in tests}
    lines = Path(__file__).with_name("promises.txt").read_text().splitlines()
    rows = [line.split(maxsplit=2) for line in lines if line.startswith(" ")]
    return [replace(by_name[name], bug=bug, symptom=symptom) for bug, name, symptom in rows]


def read_times(path: Path) -> dict[str, float]:
    """Returns the seconds that each test took in the last run."""
    lines = path.read_text().splitlines() if path.exists() else []
    return {line.split()[-1]: float(line.split()[0]) for line in lines}


def start(test: Test) -> Running:
    """Starts a test in a process group of its own, which its child processes share."""
    output = tempfile.TemporaryFile()  # noqa: SIM115 (`finish` closes it)
    binary = Path(sys.argv[1], "planted", "meridian")
    planted = {"PLANTED_BUG": test.bug, "MERIDIAN_BIN": str(binary)} if test.bug else {}
    process = subprocess.Popen(
        [test.executable, "--exact", test.name, "--nocapture"],
        cwd=test.directory,
        env=os.environ | planted,
        stdin=subprocess.DEVNULL,
        stdout=output,
        stderr=subprocess.STDOUT,
        # A new session would get its own share of the processor, whatever its priority.
        preexec_fn=os.setpgrp,
    )
    return Running(test, process, output, time.monotonic())


def finish(running: Running, status: int) -> bool:
    """Reports a test that has exited. Returns true if it has passed."""
    running.process.returncode = os.waitstatus_to_exitcode(status)
    with running.output:
        running.output.seek(0)
        output = running.output.read().decode(errors="replace")
    has_passed = running.process.returncode == 0 and "test result: ok. 1 passed;" in output
    if running.test.bug:
        has_passed = "test result: FAILED." in output and running.test.symptom in output
        output += f"With its planted bug, the test must fail with: {running.test.symptom}\n"
    if has_passed:
        print(output if ONLY else "", end="", flush=True)
        return True
    print(f"---- {running.test} failed with exit code {running.process.returncode} ----\n{output}")
    # A backtrace or a log may have pushed the reason far up.
    for reason in REASON.findall(output)[:5]:
        print(f"Reason: {reason[:500]}")
    print(f"Run it again: make check ONLY={running.test}", flush=True)
    return False


def run(tests: list[Test], jobs: int) -> tuple[list[Test], list[str]]:
    """Runs tests in order. Returns those that failed, and the times of all, the longest first."""
    waiting = tests[::-1]
    active: dict[int, Running] = {}
    failed = []
    times = []

    def kill_overdue(_signal: int, _frame: FrameType | None) -> None:
        for pid, running in active.items():
            seconds_max = SECONDS_MAX[running.test.group()]
            if time.monotonic() - running.began > seconds_max:
                print(f"{running.test} has run for {seconds_max} s: killing it", flush=True)
                os.killpg(pid, signal.SIGKILL)

    signal.signal(signal.SIGALRM, kill_overdue)
    signal.setitimer(signal.ITIMER_REAL, 10, 10)
    try:
        while waiting or active:
            while waiting and len(active) < jobs:
                running = start(waiting.pop())
                active[running.process.pid] = running
            pid, status, usage = os.wait4(-1, 0)
            running = active.pop(pid)
            seconds = time.monotonic() - running.began
            times.append((seconds, usage.ru_utime + usage.ru_stime, str(running.test)))
            if not finish(running, status):
                failed.append(running.test)
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        for pid in active:
            os.killpg(pid, signal.SIGKILL)
    lines = [f"{wall:7.2f} s {cpu:7.2f} s CPU  {name}" for wall, cpu, name in sorted(times)[::-1]]
    return failed, lines


def main() -> int:
    """Runs the tests of one group."""
    directory, group = Path(sys.argv[1]), sys.argv[2]
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    tests = list_tests(directory / "programs.json")
    tests += with_bugs(tests)
    tests = [test for test in tests if ONLY in str(test) and not test.is_in_cargo_test()]
    tests = [test for test in tests if not str(test).startswith(UPGRADE)]
    if not tests:
        sys.exit(f"no test has `{ONLY}` in its name: `make test` has the others")
    if group == "groups":
        print(*sorted({test.group() for test in tests}))
        return 0
    tests = [test for test in tests if test.group() == group]
    record = directory / f"{group}.times"
    earlier = read_times(record)
    tests.sort(key=lambda test: -earlier.get(str(test), float("inf")))
    failed, times = run(tests, JOBS[group])
    if not ONLY:
        record.write_text("".join(f"{line}\n" for line in times))
    print(*times[:5], *(f"FAILED {test}" for test in failed), sep="\n")
    print(f"{group}: {len(tests) - len(failed)} passed, {len(failed)} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
