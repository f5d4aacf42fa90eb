"""One of the two servers, with its clients. Each public method is a step and returns the reply."""

from __future__ import annotations

import contextlib
import shutil
import sys
import tempfile
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import servers
from persistent.timestamp import TimeStamp
from ZEO.ClientStorage import ClientStorage
from ZEO.Exceptions import ServerException
from ZODB.Connection import TransactionMetaData
from ZODB.FileStorage import FileStorage
from ZODB.POSException import ConflictError, POSError, UndoError
from ZODB.utils import maxtid, p64, u64

from .records import Content

INVALIDATION_QUEUE_SIZE = 1000


@dataclass
class Transaction:
    """The client chooses the tid, so that the replies of both servers can be equal."""

    tid: bytes
    user: str
    description: str
    extension: dict[str, Any]
    # Each is an oid, the serial that was read, and the new content or None to delete.
    writes: list[tuple[bytes, bytes, Content | None]] = field(default_factory=list)
    read_current: list[tuple[bytes, bytes]] = field(default_factory=list)
    undo_ids: list[bytes] = field(default_factory=list)
    # "finish", "abort" (before the vote) or "vote-abort".
    end: str = "finish"


@dataclass(frozen=True)
class Error:
    name: str
    details: Any = None


class _Invalidations:
    """Stands in for the database of a client, and records its invalidations."""

    def __init__(self) -> None:
        self.received: list[tuple[bytes, list[bytes]]] = []

    def invalidate(self, tid: bytes, oids: list[bytes]) -> None:
        self.received.append((tid, oids))

    def invalidateCache(self) -> None:
        pass

    def transform_record_data(self, data: bytes) -> bytes:
        return data

    untransform_record_data = transform_record_data


def _contents(iterator: Any) -> list[tuple[Any, ...]]:
    """Has the last record of each object, because FileStorage also keeps the replaced ones."""
    transactions = [
        (t.tid, t.status, t.user, t.description, t.extension, {r.oid: r.data for r in t})
        for t in iterator
    ]
    # A node keeps its last transaction even if a pack leaves it without records.
    return [t for t in transactions if t[1] != "p" or t[-1]]


class Side:
    def __init__(
        self, directory: Path, start: Callable[[], servers.Server], *, is_stock: bool
    ) -> None:
        self._is_stock = is_stock
        self._directory = directory
        self._start = start
        self._deleted: set[bytes] = set()
        self._open()

    @classmethod
    def stock(cls, directory: Path, encoding: str) -> Side:
        address = ("127.0.0.1", servers.reserve_port())
        config = directory / "zeo.conf"
        config.write_text(
            f"<zeo>\naddress {address[0]}:{address[1]}\nmsgpack {encoding == 'msgpack'}\n"
            f"invalidation-queue-size {INVALIDATION_QUEUE_SIZE}\n</zeo>\n"
            f"<filestorage>\npath {directory}/Data.fs\nblob-dir {directory}/blobs\n</filestorage>\n"
        )
        command = [sys.executable, "-m", "ZEO.runzeo", "-C", str(config)]
        log = directory / "log"
        return cls(directory, lambda: servers.Server(command, address, log), is_stock=True)

    @classmethod
    def node(cls, directory: Path, encoding: str, binary: Path) -> Side:
        address = ("127.0.0.1", servers.reserve_port())
        flags = [
            f"--zeo-encoding={encoding}",
            f"--zeo-invalidation-queue-size={INVALIDATION_QUEUE_SIZE}",
        ]
        data, log = directory / "data", directory / "log"
        return cls(
            directory, lambda: servers.start_node(binary, data, address, flags, log), is_stock=False
        )

    def _open(self) -> None:
        self._server = self._start()
        self._writer, self._observer = (
            ClientStorage(self._server.address, blob_dir=str(self._directory / name))
            for name in ("writer", "observer")
        )
        self._invalidations = _Invalidations()
        self._observer.registerDB(self._invalidations)

    def close(self) -> None:
        self._writer.close()
        self._observer.close()
        # On a busy machine, runzeo sometimes keeps running after one SIGTERM.
        self._server.stop(retries=2 if self._is_stock else 0)

    def run(self, step: str, *arguments: Any) -> Any:
        try:
            return getattr(self, step)(*arguments)
        except ConflictError as error:
            return Error(type(error).__name__, (error.oid, error.serials))
        except UndoError:
            return Error("UndoError")
        except ServerException as error:
            # runzeo's plain UndoError is a class that the client does not rebuild.
            return Error(error.args[0].rpartition(".")[2])
        except (POSError, KeyError, TypeError) as error:
            return Error(type(error).__name__)

    def restart(self) -> None:
        self.close()
        self._open()

    def call(self, method: str, *arguments: Any) -> Any:
        """Bypasses the client's cache."""
        return self._observer._call(method, *arguments)

    def exists(self, oid: bytes) -> bool:
        return isinstance(self.run("call", "loadBefore", oid, maxtid), tuple)

    def current_tid(self, oid: bytes) -> Any:
        """runzeo also has a tid for a deleted object if an undo has restored the deletion."""
        tid = self.call("getTid", oid)
        return Error("POSKeyError") if self._is_stock and not self.exists(oid) else tid

    def commit(self, transaction: Transaction) -> Any:
        storage = self._writer
        handle = TransactionMetaData(
            transaction.user, transaction.description, transaction.extension
        )
        storage.tpc_begin(handle, transaction.tid)
        try:
            self._send(transaction, handle)
            if transaction.end == "abort":
                return None
            resolved = sorted(set(storage.tpc_vote(handle) or ()))
            if transaction.end == "vote-abort":
                return {"resolved": resolved}
            tid = storage.tpc_finish(handle)
        finally:
            if handle.data(storage) is not None:
                storage.tpc_abort(handle)
        # A reply follows the invalidations of every commit that was acknowledged before the call.
        self.call("ping")
        received, self._invalidations.received = self._invalidations.received, []
        invalidations = [(at, self._without_deleted(oids)) for at, oids in received]
        return {"resolved": resolved, "tid": tid, "invalidations": invalidations}

    def _send(self, transaction: Transaction, handle: TransactionMetaData) -> None:
        storage = self._writer
        for oid, serial in transaction.read_current:
            storage.checkCurrentSerialInTransaction(oid, serial, handle)
        for undo_id in transaction.undo_ids:
            storage.undo(undo_id, handle)
        for oid, serial, content in transaction.writes:
            if content is None:
                self._deleted.add(oid)
                storage.deleteObject(oid, serial, handle)
            elif content.kind == "blob":
                file = self._directory / "upload"
                file.write_bytes(content.padding())
                storage.storeBlob(oid, serial, content.record(), str(file), "", handle)
            else:
                storage.store(oid, serial, content.record(), "", handle)

    def _without_deleted(self, oids: list[bytes]) -> list[bytes]:
        """A node invalidates the object of a deleteObject call. runzeo does not."""
        return sorted(set(oids) - self._deleted)

    def pack(self, tid: bytes) -> None:
        self.call("pack", TimeStamp(tid).timeTime() + 30, True)

    def size(self) -> int:
        return self.call("get_info")["size"]

    def listing(self, method: str, *arguments: Any) -> Any:
        """history, undoLog or undoInfo, without the sizes, which depend on the file format."""
        entries = self.call(method, *arguments)
        return [{key: entry[key] for key in entry if key != "size"} for entry in entries]

    def invalidations_since(self, tid: bytes) -> Any:
        reply = self.call("getInvalidations", tid)
        return reply and (reply[0], self._without_deleted(reply[1]))

    def blob(self, oid: bytes, tid: bytes) -> bytes:
        file = Path(self._observer.loadBlob(oid, tid))
        content = file.read_bytes()
        # The next read must reach the server again.
        shutil.rmtree(file.parent)
        return content

    def iterate(self, start: bytes | None, stop: bytes | None) -> Any:
        return _contents(self._observer.iterator(start, stop))

    def copy_out(self) -> Any:
        """Copies the records into a Data.fs, as zodbconvert does, and returns what that holds."""
        with (
            tempfile.TemporaryDirectory(dir=self._directory) as directory,
            contextlib.closing(FileStorage(f"{directory}/Data.fs")) as copy,
        ):
            copy.copyTransactionsFrom(self._observer)
            return _contents(copy.iterator())

    def current_record(self, oid: bytes | None, oids: int) -> Any:
        """A node skips deleted objects. runzeo names them as next, and then raises POSKeyError."""
        *record, following = self.call("record_iternext", oid)
        later = map(p64, range(u64(following), oids)) if following else ()
        return record, next(filter(self.exists, later), None)

    def length(self) -> int:
        return self.call("get_info")["length"]
