"""Runs the bank's clients for the harness, which checks what they report.

The first line of standard input is the plan, and each further line a request. Standard output
carries events and replies. All are JSON. The process exits when standard input closes.
"""

import itertools
import json
import logging
import os
import sys
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import bank
from bank import Json
from bank_client import Client, emit
from persistent.mapping import PersistentMapping
from transaction.interfaces import TransientError
from ZODB.POSException import POSKeyError
from ZODB.utils import p64, u64

WRITE_PAUSE_SECONDS = 0.025
READ_PAUSE_SECONDS = 0.4
RESTART_PAUSE_SECONDS = 1.0
# The connection timeout of clients that are opened again when it expires.
CONNECT_SECONDS = 1.0
# The write gap after which `add_writers_during_stalls` adds a writer.
STALL_SECONDS = 1.5

log = logging.getLogger("bank")


def spawn(function: Callable[..., None], *arguments: Any) -> threading.Thread:
    thread = threading.Thread(target=function, args=arguments, daemon=True)
    thread.start()
    return thread


def repeat(pause: float, step: Callable[[], None]) -> None:
    """Calls `step` forever. Errors are expected during faults; the harness checks for progress."""
    while True:
        try:
            step()
        except TransientError as error:
            log.info("%s failed: %r", step, error)
        except Exception:
            log.exception("%s failed", step)
        time.sleep(pause)


class Load:
    """The clients. Each public method is a request of the harness."""

    def __init__(self, plan: Json) -> None:
        self._plan = plan
        self._directory = Path(plan["directory"])
        self._numbers = itertools.count(1)
        self._stopping = threading.Event()
        self._writers: list[threading.Thread] = []
        # The time of the last acknowledgment, and of the last one to a permanent writer.
        self._acknowledged = self._permanent_acknowledged = time.monotonic()

    def _open(self, name: str, target: Json, **options: Any) -> Client:
        return Client(name, target, self._directory, self._plan["key"], **options)

    def _open_planned(self, planned: Json, **options: Any) -> Client:
        if planned["persistentCache"]:
            options["cache"] = str(self._directory / f"{planned['name']}.zec")
        return self._open(
            planned["name"],
            planned["target"],
            server_sync=planned["serverSync"],
            read_only=planned["role"] == "readOnly",
            read_only_fallback=planned["role"] == "fallback",
            **options,
        )

    @contextmanager
    def _fresh(self, target: Json, **options: Any) -> Iterator[Client]:
        """A new client with empty caches."""
        with closing(self._open(f"fresh-{uuid.uuid4().hex}", target, **options)) as client:
            yield client

    def _write(self, client: Client, permanent: bool, pauses: bool = True) -> None:
        started = time.monotonic()
        while not self._stopping.wait(WRITE_PAUSE_SECONDS if pauses else 0):
            if not permanent and self._permanent_acknowledged > started:
                client.close()
                return
            if client.transfer(next(self._numbers)):
                self._acknowledged = time.monotonic()
                if permanent:
                    self._permanent_acknowledged = self._acknowledged

    def _run(self, planned: Json) -> None:
        def restart() -> None:
            with closing(self._open_planned(planned, wait_timeout=CONNECT_SECONDS)) as client:
                client.observe()

        def stay_connected() -> None:
            client = self._open_planned(planned)
            if planned["role"] == "writer":
                self._writers.append(spawn(self._write, client, True, planned["pauses"]))
            repeat(READ_PAUSE_SECONDS, client.observe)

        restarts = planned["role"] == "restarting"
        repeat(RESTART_PAUSE_SECONDS, restart if restarts else stay_connected)

    def start(self, target: Json) -> None:
        """Creates the bank and starts the planned clients."""
        with self._fresh(target) as client, client.begin() as connection:
            connection.root()[client.key] = bank.create()
            connection.transaction_manager.commit()
        for planned in self._plan["clients"]:
            spawn(self._run, planned)

    def add_writers_during_stalls(self, target: Json) -> None:
        """From now on, connects a temporary writer whenever all others are blocked."""

        def add_if_stalled() -> None:
            stalled = time.monotonic() - self._acknowledged > STALL_SECONDS
            if stalled and not self._stopping.is_set():
                name = f"temporary-{uuid.uuid4().hex[:8]}"
                client = self._open(name, target, wait_timeout=CONNECT_SECONDS)
                self._writers.append(spawn(self._write, client, False))
                time.sleep(STALL_SECONDS)

        spawn(repeat, READ_PAUSE_SECONDS, add_if_stalled)

    def stop_writers(self) -> None:
        self._stopping.set()
        for writer in self._writers:
            writer.join()

    def position(self, target: Json) -> int:
        """The number of transfers that a new client sees."""
        fresh = self._fresh(target, read_only=True, wait_timeout=CONNECT_SECONDS)
        with fresh as client, client.open_bank() as state:
            return state["counter"]()

    def ledger(self, target: Json) -> Json:
        with self._fresh(target, read_only=True) as client, client.open_bank() as state:
            return bank.ledger(state)

    def post_notice(self, target: Json, text: str) -> int:
        """Changes the notice and returns its object ID."""
        with self._fresh(target) as client, client.open_bank() as state:
            state["notice"]["text"] = text
            state._p_jar.transaction_manager.commit()
            return u64(state["notice"]._p_oid)

    def create_garbage(self, target: Json) -> int:
        """Commits an object that nothing refers to, and returns its ID."""
        garbage = PersistentMapping()
        with self._fresh(target) as client, client.begin() as connection:
            connection.add(garbage)
            connection.transaction_manager.commit()
        return u64(garbage._p_oid)

    def revisions(self, target: Json, oid: int) -> int:
        """The number of stored revisions of an object."""
        with self._fresh(target, read_only=True) as client:
            try:
                return len(client.storage.history(p64(oid), 100))
            except POSKeyError:
                return 0


def answer(load: Load, request: Json) -> None:
    try:
        result = {"Ok": getattr(load, request["method"])(**request["arguments"])}
    except Exception as error:
        log.info("%s failed", request["method"], exc_info=True)
        result = {"Err": repr(error)}
    emit("reply", {"id": request["id"], "result": result})


def main() -> None:
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(name)s %(message)s")
    load = Load(json.loads(sys.stdin.readline()))
    for line in sys.stdin:
        spawn(answer, load, json.loads(line))
    # A client that waits for a dead server would block a normal exit.
    os._exit(0)


if __name__ == "__main__":
    main()
