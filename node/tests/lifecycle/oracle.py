"""The ZEO oracle, a stock FileStorage. Each line of input is a call in JSON, and gets one reply."""

import io
import json
import logging
import os
import pickle
import random
import shutil
import signal
import sys
import tempfile
import time
import traceback
import zlib
from contextlib import closing
from pathlib import Path
from typing import Any

from persistent.mapping import PersistentMapping
from persistent.timestamp import TimeStamp
from ZEO.ClientStorage import ClientStorage
from ZODB.blob import Blob, is_blob_record
from ZODB.Connection import TransactionMetaData
from ZODB.FileStorage import FileStorage
from ZODB.POSException import POSKeyError
from ZODB.serialize import referencesf
from ZODB.utils import load_current, maxtid, p64, u64, z64

CALL_TIMEOUT_SECONDS = 120
DAY_SECONDS = 86_400
# The root refers to the guard, which every write changes, and to folders of pages and blobs.
GUARD, FOLDERS = 1, (2, 3, 4)

Contents = dict[str, str]
# The oid, the serial, the record's bytes, and a blob's text.
Store = tuple[int, int, list[int], str | None]


class Pickler(pickle.Pickler):
    def persistent_id(self, value: object) -> bytes | None:
        return value if isinstance(value, bytes) else None


def record(kind: type, state: object) -> list[int]:
    out = io.BytesIO()
    Pickler(out, 3).dump(kind)
    Pickler(out, 3).dump(state)
    return list(out.getvalue())


def open_file(directory: str, read_only: bool = False) -> FileStorage:
    path = f"{directory}/Data.fs"
    return FileStorage(path, blob_dir=f"{path}.blobs", read_only=read_only)


def load(storage: Any, oid: bytes, mark: int | None) -> tuple[str, list[bytes]]:
    """An object's description and references as of a transaction."""
    try:
        revision = storage.loadBefore(oid, maxtid if mark is None else p64(mark + 1))
        if revision is None:
            return "missing", []
        data, serial, _ = revision
        references = referencesf(data)
        if is_blob_record(data):
            with open(storage.loadBlob(oid, serial), "rb") as blob:
                data += blob.read()
    except POSKeyError:
        return "missing", []
    return f"tid {serial.hex()}, CRC {zlib.crc32(data):x}", references


def walk(storage: Any, mark: int | None = None) -> Contents:
    """Everything that the root leads to as of a transaction."""
    found: Contents = {}
    pending = [z64]
    while pending:
        oid = pending.pop()
        name = str(u64(oid))
        if name not in found:
            found[name], references = load(storage, oid, mark)
            pending += references
    return found


class Oracle:
    storage: Any = None

    def reset(self, directory: str, seed: int) -> list[tuple[int, Contents]]:
        """Writes an old site to import, which may have been packed."""
        if self.storage is not None:
            # It saves an index in the previous seed's directory, which may be gone.
            logging.disable()
            self.storage.close()
            logging.disable(logging.NOTSET)
        self.directory, self.next_oid = f"{directory}/oracle", max(FOLDERS) + 1
        os.mkdir(self.directory)
        self.storage, rng = open_file(self.directory), random.Random(seed)
        children = [p64(oid) for oid in (GUARD, *FOLDERS)]
        stores = [self.store(z64, children, 0), *(self.store(oid, [], 0) for oid in children)]
        for days in range(60, 20, -1):
            tid = TimeStamp(*time.gmtime(time.time() - days * DAY_SECONDS)[:6])
            self.apply(stores, u64(tid.raw()))
            stores = self.draw(rng.getrandbits(64))
        self.storage.pack(time.time() - rng.choice([22, 25, 30, 90]) * DAY_SECONDS, referencesf)
        shutil.copy(f"{self.directory}/Data.fs", directory)
        shutil.copytree(f"{self.directory}/Data.fs.blobs", f"{directory}/Data.fs.blobs")
        marks = [0, *(u64(transaction.tid) for transaction in self.storage.iterator())]
        return [(mark, walk(self.storage, mark)) for mark in marks]

    def store(self, oid: bytes, children: list[bytes] | None, value: int) -> Store:
        """A new revision of a container, or of a blob if `children` is None."""
        try:
            serial = u64(self.storage.getTid(oid))
        except POSKeyError:
            serial = 0
        if children is None:
            return u64(oid), serial, record(Blob, None), str(value) * 20
        state = {"data": {"children": children, "value": value}}
        return u64(oid), serial, record(PersistentMapping, state), None

    def draw(self, seed: int) -> list[Store]:
        """Adds, changes, moves or unlinks an item. The guard comes first."""
        rng = random.Random(seed)
        folders = [p64(oid) for oid in rng.sample(FOLDERS, 2)]
        items, others = (referencesf(load_current(self.storage, oid)[0]) for oid in folders)
        rng.shuffle(items)
        changes: dict[bytes, list[bytes] | None] = {p64(GUARD): []}
        if len(items) > rng.randrange(4, 10):
            changes[folders[0]] = items[1:]
            if rng.random() < 0.3:
                changes[folders[1]] = [*others, items[0]]
        else:
            if not items or rng.random() < 0.6:
                changes[folders[0]] = items = [p64(self.next_oid), *items]
                self.next_oid += 1
            changes[items[0]] = [] if u64(items[0]) % 3 else None
        return [self.store(oid, children, seed) for oid, children in changes.items()]

    def rewind(self, mark: int) -> list[Store]:
        """The old revision of each object that has changed since a transaction."""

        def content(oid: bytes, before: bytes) -> tuple[list[int], str | None] | None:
            revision = self.storage.loadBefore(oid, before)
            if revision is None:
                return None
            data, serial, _ = revision
            blob = Path(self.storage.loadBlob(oid, serial)) if is_blob_record(data) else None
            return list(data), blob.read_text() if blob else None

        later = self.storage.iterator(p64(mark + 1))
        olds = {it.oid: content(it.oid, p64(mark + 1)) for changes in later for it in changes}
        return [
            (u64(oid), u64(self.storage.getTid(oid)), *old)
            for oid, old in olds.items()
            if old and old != content(oid, maxtid)
        ]

    def apply(self, stores: list[Store], mark: int) -> Contents:
        assert p64(mark) > self.storage.lastTransaction(), "transaction IDs must increase"
        transaction = TransactionMetaData()
        self.storage.tpc_begin(transaction, p64(mark))
        for oid, serial, data, blob in stores:
            revision = p64(oid), p64(serial), bytes(data)
            if blob is None:
                self.storage.store(*revision, "", transaction)
            else:
                with open(f"{self.directory}/blob", "w") as file:
                    file.write(blob)
                self.storage.storeBlob(*revision, file.name, "", transaction)
        self.storage.tpc_vote(transaction)
        self.storage.tpc_finish(transaction)
        return walk(self.storage)

    def roll_back(self, mark: int) -> None:
        later = [it._tpos for it in self.storage.iterator() if u64(it.tid) > mark]
        if later:
            self.storage.close()
            os.truncate(f"{self.directory}/Data.fs", later[0])
            os.remove(f"{self.directory}/Data.fs.index")
            self.storage = open_file(self.directory)

    def read_file(self, directory: str, marks: list[int | None]) -> list[Contents]:
        with closing(open_file(directory, read_only=True)) as storage:
            return [walk(storage, mark) for mark in marks]

    def read_each(self, directory: str, keys: list[str]) -> Contents:
        with closing(open_file(directory, read_only=True)) as storage:
            return {key: load(storage, p64(int(key)), None)[0] for key in keys}

    def read_server(self, address: str, marks: list[int | None]) -> list[Contents]:
        host, port = address.split(":")
        with (
            tempfile.TemporaryDirectory() as blobs,
            closing(ClientStorage((host, int(port)), read_only=True, blob_dir=blobs)) as storage,
        ):
            return [walk(storage, mark) for mark in marks]


def main() -> None:
    oracle = Oracle()
    signal.signal(signal.SIGALRM, signal.default_int_handler)
    for line in sys.stdin:
        method, *arguments = json.loads(line)
        signal.alarm(CALL_TIMEOUT_SECONDS)
        try:
            reply = {"Ok": getattr(oracle, method)(*arguments)}
        except (Exception, KeyboardInterrupt):  # noqa: BLE001
            reply = {"Err": traceback.format_exc()}
        signal.alarm(0)
        print(json.dumps(reply), flush=True)


if __name__ == "__main__":
    main()
