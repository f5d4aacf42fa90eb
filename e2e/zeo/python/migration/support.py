"""The node that a database moves to, the commands, and comparisons."""

from __future__ import annotations

import hashlib
import os
import signal
import subprocess
import tempfile
import time
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import ZODB
from persistent.mapping import PersistentMapping
from scenarios.support import WAIT_S, wait_until
from servers import reserve_port, start_node
from ZEO.ClientStorage import ClientStorage
from ZODB.blob import Blob, is_blob_record
from ZODB.FileStorage import FileStorage
from ZODB.serialize import referencesf
from ZODB.utils import load_current, z64


class Command:
    """A process whose output is collected."""

    def __init__(self, *words: Any, **options: Any) -> None:
        with tempfile.NamedTemporaryFile(dir=".", delete=False) as out:
            self.process = subprocess.Popen(words, stdout=out, stderr=out, **options)
        self._log = Path(out.name)

    def output(self) -> str:
        return self._log.read_text(errors="replace")

    def succeeds(self, timeout: float = WAIT_S) -> str:
        assert self.process.wait(timeout) == 0, self.output()
        return self.output()

    def fails(self, message: str) -> None:
        assert self.process.wait(WAIT_S) == 1 and message in self.output(), self.output()

    def finish(self) -> str:
        """Ends an import that follows its file."""
        self.process.send_signal(signal.SIGUSR1)
        return self.succeeds()


class Target:
    def __init__(self, binary: Path) -> None:
        self.binary, self.address = binary, ("127.0.0.1", reserve_port())
        self.server, self.cleanup = "{}:{}".format(*self.address), ExitStack()
        data = Path(tempfile.mkdtemp(dir="."))
        self.cleanup.callback(start_node(binary, data, self.address, [], Path("node.log")).stop)

    def another(self) -> Target:
        other = Target(self.binary)
        self.cleanup.enter_context(other.cleanup)
        return other

    def run(self, line: str) -> Command:
        command = Command(self.binary, *line.split(), "--server", self.server)
        self.cleanup.callback(command.process.kill)
        return command

    def follow(self, flags: str = "", timeout: float = WAIT_S) -> Command:
        command, deadline = self.run(f"import Data.fs --follow {flags}"), time.monotonic() + timeout
        while "caught up" not in command.output():
            assert command.process.poll() is None and time.monotonic() < deadline, command.output()
            time.sleep(0.02)
        return command

    def client(self) -> ClientStorage:
        storage = ClientStorage(self.address, blob_dir=tempfile.mkdtemp(dir="."))
        return self.cleanup.enter_context(closing(storage))

    def wait_for(self, tid: bytes) -> None:
        client = self.client()
        wait_until("the transaction is imported", lambda: client.lastTransaction() >= tid)

    def assert_equals_file(self) -> None:
        with closing(open_file(read_only=True)) as file:
            assert history(self.client()) == history(file)


def open_file(**options: Any) -> FileStorage:
    return FileStorage("Data.fs", blob_dir="Data.fs.blobs", **options)


def edit(db: ZODB.DB, number: int) -> None:
    """Adds a page with a blob, and overwrites another blob."""
    with db.transaction(f"edit {number}") as connection:
        root = connection.root()
        root[number % 50] = PersistentMapping(text=f"{number} " * 200, file=Blob(os.urandom(999)))
        with root.setdefault("logo", Blob()).open("w") as file:
            file.write(os.urandom(999))


def edited(storage: Any) -> ZODB.DB:
    db = ZODB.DB(storage)
    for number in range(3):
        edit(db, number)
    return db


def _digest(storage: Any, oid: bytes, tid: bytes, data: bytes | None) -> bytes:
    blob = Path(storage.loadBlob(oid, tid)).read_bytes() if is_blob_record(data) else b""
    return hashlib.sha256(tid + (data or b"") + blob).digest()


def history(storage: Any) -> list[object]:
    """Every transaction, with its records and blobs."""
    return [
        (it.tid, it.description, {r.oid: _digest(storage, r.oid, r.tid, r.data) for r in it})
        for it in storage.iterator()
    ]


def state(storage: Any) -> dict[bytes, bytes]:
    """Every object and blob that the root reaches."""
    found, pending = {}, [z64]
    while pending:
        if (oid := pending.pop()) not in found:
            data, tid = load_current(storage, oid)
            found[oid] = _digest(storage, oid, tid, data)
            pending += referencesf(data)
    return found
