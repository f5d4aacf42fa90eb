"""Writes and lists a ZEO fixture with a stock client. Usage: HOST:PORT FUNCTION"""

import hashlib
import signal
import sys
import tempfile
from pathlib import Path

import transaction
import ZEO
import ZODB
from persistent.mapping import PersistentMapping
from ZODB.blob import Blob, is_blob_record


def change(db, note, **values):
    with db.transaction(note) as connection:
        connection.root().update(values)


def write_history(storage):
    db = ZODB.DB(storage)
    change(db, "before the pack", garbage=Blob(b"packed away"), kept=Blob(b"kept"))
    change(db, "unlink", garbage=None)
    db.pack()
    change(db, "a tree", tree=PersistentMapping(leaf=PersistentMapping(value=1)))
    change(db, "undone", tree=None)
    db.undo(db.undoLog(0, 1)[0]["id"])
    transaction.commit()


def write_tail(storage):
    db = ZODB.DB(storage)
    # Large enough to travel through the log in pieces.
    change(db, "large", blob=Blob(b"b" * (3 << 20)), record=PersistentMapping(text="r" * (3 << 20)))
    with db.transaction("größer") as connection, connection.root()["kept"].open("a") as blob:
        blob.write(b" and changed")


def write_more(storage):
    change(ZODB.DB(storage), "by this build", written=Blob(b"new"))


def digest(data):
    return f"{len(data)} bytes {hashlib.sha256(data).hexdigest()[:16]}"


def contents(storage):
    for entry in storage.iterator():
        print("transaction", entry.tid.hex(), repr(entry.status), entry.description)
        for record in sorted(entry, key=lambda record: record.oid):
            print("  object", record.oid.hex(), digest(record.data or b""))
            if record.data:
                assert storage.loadSerial(record.oid, record.tid) == record.data
            if is_blob_record(record.data):
                print("  blob", digest(Path(storage.loadBlob(record.oid, record.tid)).read_bytes()))


signal.alarm(120)
host, port = sys.argv[1].split(":")
with tempfile.TemporaryDirectory() as blobs:
    client = ZEO.client((host, int(port)), blob_dir=blobs, wait_timeout=60, disconnect_poll=0.05)
    globals()[sys.argv[2]](client)
    client.close()
