"""Runs each test in a process group of its own, with a timeout."""

from __future__ import annotations

import contextlib
import ctypes
import multiprocessing
import multiprocessing.connection
import os
import pickle
import shutil
import signal
import sys
import tempfile
import time
import unittest
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from .starter import Starter
from .suites import Test

PASSED, FAILED, SKIPPED = "passed", "failed", "skipped"
# How much of a failed test's output and of its nodes' log is shown.
LOG_TAIL_CHARACTERS = 3000


@dataclass
class Result:
    name: str
    outcome: str
    details: str = ""
    used_node: bool = False
    seconds: float = 0.0


def run(
    tests: Sequence[Test], starter: Starter, workers: int, timeout: float
) -> Iterator[Result]:
    """Yields the results as the tests finish.

    Long tests run last and alone: each has 64 client threads and a time limit of its own.
    """
    yield from _run([test for test in tests if not test.is_long], starter, workers, timeout)
    yield from _run([test for test in tests if test.is_long], starter, 1, timeout)


def _run(
    tests: Sequence[Test], starter: Starter, workers: int, timeout: float
) -> Iterator[Result]:
    waiting = list(reversed(tests))
    jobs: list[_Job] = []
    try:
        while waiting or jobs:
            while waiting and len(jobs) < workers:
                jobs.append(_Job(waiting.pop(), starter))
            # With a timeout, because a process that a test forks inherits the sentinel.
            multiprocessing.connection.wait([job.process.sentinel for job in jobs], 0.5)
            for job in list(jobs):
                if job.process.exitcode is not None or job.seconds() > timeout:
                    jobs.remove(job)
                    yield job.finish()
    finally:
        for job in jobs:
            job.finish()


class _Job:
    def __init__(self, test: Test, starter: Starter) -> None:
        self._name = test.name
        self._directory = Path(tempfile.mkdtemp(prefix="zeo-"))
        self._started = time.monotonic()
        self.process = multiprocessing.get_context("fork").Process(
            target=_child, args=(test, starter, self._directory)
        )
        self.process.start()

    def seconds(self) -> float:
        return time.monotonic() - self._started

    def finish(self) -> Result:
        """Kills whatever the test left running and removes its files."""
        status = self.process.exitcode
        assert self.process.pid is not None
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.kill()
        self.process.join()
        if status == 0:
            result = pickle.loads((self._directory / "result").read_bytes())
        else:
            cause = "timed out" if status is None else f"the test exited with status {status}"
            result = Result(self._name, FAILED, cause)
        result.seconds = self.seconds()
        if result.outcome == FAILED:
            for log in sorted(self._directory.glob("*.log")):
                tail = log.read_text(errors="replace")[-LOG_TAIL_CHARACTERS:]
                result.details += f"\n--- {log.name}\n{tail}" if tail else ""
        shutil.rmtree(self._directory, ignore_errors=True)
        return result


def _child(test: Test, starter: Starter, directory: Path) -> None:
    os.setsid()
    output = os.open(directory / "output.log", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    os.dup2(output, 1)
    os.dup2(output, 2)
    os.chdir(directory)
    tempfile.tempdir = str(directory)
    starter.directory = directory
    _obey_file_permissions()
    result = _run_test(test, starter)
    (directory / "result").write_bytes(pickle.dumps(result))
    sys.stdout.flush()
    sys.stderr.flush()
    # A normal exit would wait for threads that the test left behind.
    os._exit(0)


def _run_test(test: Test, starter: Starter) -> Result:
    if test.layer is not None:
        test.layer.testSetUp()
    report = unittest.TestResult()
    test.case.run(report)
    errors = [text for _, text in report.errors + report.failures] + starter.errors
    log = starter.directory / "node.log"
    if log.exists() and "panicked" in log.read_text(errors="replace"):
        errors.append("the node panicked")
    if errors or not report.wasSuccessful():
        return Result(test.name, FAILED, "\n".join(errors))
    if report.skipped:
        return Result(test.name, SKIPPED, report.skipped[0][1])
    return Result(test.name, PASSED, used_node=starter.starts > 0)


def _obey_file_permissions() -> None:
    """Drops root's CAP_DAC_OVERRIDE: a test expects that a read-only blob cannot be written."""
    if os.geteuid() != 0 or sys.platform != "linux":
        return
    # The layouts and constants are those of capget(2).
    version_3, dac_override = 0x20080522, 1
    header = (ctypes.c_uint32 * 2)(version_3, 0)
    sets = (ctypes.c_uint32 * 6)()
    libc = ctypes.CDLL(None, use_errno=True)
    failed = libc.capget(header, sets)
    sets[0] &= ~(1 << dac_override)
    if failed or libc.capset(header, sets):
        raise OSError(ctypes.get_errno(), "cannot drop CAP_DAC_OVERRIDE")
