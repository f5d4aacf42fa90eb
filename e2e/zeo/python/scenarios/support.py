"""Transactions, background work and blobs for the scenarios."""

from __future__ import annotations

import hashlib
import random
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any, TypeVar

import transaction
import ZODB
from transaction.interfaces import TransientError
from ZODB.blob import Blob

MIB = 1 << 20
WAIT_S = 90

T = TypeVar("T")


def note(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def wait_until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + WAIT_S
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.01)


def once(db: ZODB.DB, work: Callable[[Any], T]) -> T:
    """Runs `work` on the root object in one transaction."""
    manager = transaction.TransactionManager()
    connection = db.open(manager)
    try:
        # Opening a connection does not honor `server_sync`, but beginning a transaction does.
        manager.begin()
        result = work(connection.root())
        manager.commit()
        return result
    finally:
        manager.abort()
        connection.close()


def retried(db: ZODB.DB, work: Callable[[Any], T], after: type[Exception] = TransientError) -> T:
    """Like `once`, but repeats after a conflict or a lost connection, as Zope does."""
    deadline = time.monotonic() + WAIT_S
    while True:
        try:
            return once(db, work)
        except after:
            if time.monotonic() > deadline:
                raise


def put(db: ZODB.DB, **items: Any) -> None:
    once(db, lambda root: root.update(items))


def connections(db: ZODB.DB) -> int:
    """How often the client has connected."""
    return db.storage._connection_generation


class Repeater:
    """Calls a function with 0, 1, 2 and so on in a thread, until it is stopped."""

    def __init__(self, function: Callable[[int], object]) -> None:
        self.completed = 0
        self._stopping = threading.Event()
        self._thread = ThreadPoolExecutor(1).submit(self._run, function)

    def _run(self, function: Callable[[int], object]) -> None:
        while not self._stopping.is_set():
            function(self.completed)
            self.completed += 1

    def advance(self, calls: int) -> None:
        """Waits for more calls to complete, and raises the function's error if there was one."""
        target = self.completed + calls
        wait_until(
            f"{calls} more calls have completed",
            lambda: self.completed >= target or self._thread.done(),
        )
        if self._thread.done():
            self._thread.result()

    def stop(self) -> None:
        self._stopping.set()
        self._thread.result(WAIT_S)


def content(seed: object, size: int) -> bytes:
    """Bytes that do not compress."""
    return hashlib.shake_128(str(seed).encode()).digest(size)


def store_blobs(db: ZODB.DB, names: list[str], size: int) -> dict[str, str]:
    """Commits new blobs in one transaction, and returns their checksums."""
    checksums = {}

    def store(root: Any) -> None:
        for name in names:
            data = content(random.random(), size)
            checksums[name] = hashlib.sha256(data).hexdigest()
            if name not in root:
                root[name] = Blob()
            with root[name].open("w") as file:
                file.write(data)

    once(db, store)
    return checksums


def read_blobs(db: ZODB.DB) -> dict[str, str]:
    """The checksums of the blobs in the root. Closes the client, whose cache must not be reused."""

    def checksum(blob: Blob) -> str:
        with blob.open("r") as file:
            return hashlib.sha256(file.read()).hexdigest()

    try:
        return retried(
            db, lambda root: {k: checksum(v) for k, v in root.items() if isinstance(v, Blob)}
        )
    finally:
        db.close()
