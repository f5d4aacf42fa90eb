"""Usage: documents.py load|list DIRECTORY

`load` adds documents with blobs and removes the oldest, until it is killed. Meanwhile short-lived
clients connect and read one. After each transaction it prints `ok` or `failed`.

`list` prints a line for each document, with its transaction and a checksum.

DIRECTORY has the server's address and certificates in `target.json`, and gets the blob caches.
"""

import hashlib
import json
import os
import sys
import tempfile
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import ZODB
from bank_client import tls_options
from BTrees.IOBTree import IOBTree
from persistent.mapping import PersistentMapping
from transaction.interfaces import TransientError
from ZEO.ClientStorage import ClientStorage
from ZODB.blob import Blob

LIVE_DOCUMENTS = 200
# With this pace and these sizes, the commits fill the retained log in half an hour.
PAUSE_SECONDS = 0.2
TEXT_BYTES = 8_000
BLOB_BYTES = 32_000
# Each paragraph is an object of its own. The index's block cache keeps the blocks of merged tables
# until it needs the space, so it fills even though the live data is small. With so many objects, it
# is full within an hour. A slower rise would look like a leak, and could hide one.
PARAGRAPHS = 200
COMMITS_PER_VISIT = 10
BLOB_CACHE_BYTES = 20_000_000


@contextmanager
def connect(directory: Path) -> Iterator[ZODB.DB]:
    target = json.loads((directory / "target.json").read_text())
    host, port = target["endpoints"][0].removeprefix("zeo://").rsplit(":", 1)
    with tempfile.TemporaryDirectory(dir=directory, ignore_cleanup_errors=True) as cache:
        storage = ClientStorage(
            (host, int(port)),
            blob_dir=cache,
            blob_cache_size=BLOB_CACHE_BYTES,
            **tls_options(target["tls"]),
        )
        with closing(ZODB.DB(storage)) as db:
            yield db


def add(db: ZODB.DB) -> None:
    with db.transaction() as connection:
        documents = connection.root().setdefault("documents", IOBTree())
        number = documents.maxKey() + 1 if documents else 0
        paragraphs = [
            PersistentMapping(text=os.urandom(TEXT_BYTES // PARAGRAPHS)) for _ in range(PARAGRAPHS)
        ]
        documents[number] = PersistentMapping(
            paragraphs=paragraphs, file=Blob(os.urandom(BLOB_BYTES))
        )
        documents.pop(number - LIVE_DOCUMENTS, None)


def checksum(document: Any) -> str:
    text = b"".join(paragraph["text"] for paragraph in document["paragraphs"])
    with document["file"].open() as file:
        return hashlib.sha256(text + file.read()).hexdigest()


def visit(directory: Path) -> None:
    with connect(directory) as db, db.transaction() as connection:
        documents = connection.root()["documents"]
        checksum(documents[documents.maxKey()])


def attempt(request: Callable[[], None]) -> None:
    try:
        request()
    except TransientError:
        traceback.print_exc()
        print("failed", flush=True)
    else:
        print("ok", flush=True)


def load(directory: Path) -> None:
    with connect(directory) as db:
        while True:
            for _ in range(COMMITS_PER_VISIT):
                attempt(lambda: add(db))
                time.sleep(PAUSE_SECONDS)
            attempt(lambda: visit(directory))


def list_documents(directory: Path) -> None:
    with connect(directory) as db, db.transaction() as connection:
        for number, document in connection.root()["documents"].items():
            print(number, checksum(document), document._p_oid.hex(), document._p_serial.hex())


if __name__ == "__main__":
    {"load": load, "list": list_documents}[sys.argv[1]](Path(sys.argv[2]))
