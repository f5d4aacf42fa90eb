"""`import --follow` beside a live FileStorage."""

import os
import shutil
import time
from pathlib import Path

import transaction
import ZODB
from persistent.mapping import PersistentMapping
from scenarios.support import Repeater, put
from ZODB.Connection import TransactionMetaData
from ZODB.utils import z64

from .support import Target, edit, edited, open_file, state

END_S_MAX = 5
PAGE_BYTES = 2000
PAGES_PER_COMMIT = 500


def commits_but_not_aborts(target: Target) -> None:
    db = edited(open_file())

    def abort_and_commit(number: int) -> None:
        aborted = TransactionMetaData()
        db.storage.tpc_begin(aborted)
        db.storage.store(db.storage.new_oid(), z64, b"?" * 10 ** (number % 6), "", aborted)
        db.storage.tpc_vote(aborted)
        time.sleep(0.02)
        db.storage.tpc_abort(aborted)
        edit(db, number)

    writer = Repeater(abort_and_commit)
    target.follow().process.kill()
    importer = target.follow()
    writer.advance(10)
    target.wait_for(db.lastTransaction())
    target.run("pack").fails("import is in progress")
    writer.stop()
    db.undo(db.undoLog()[0]["id"])
    transaction.commit()
    db.close()
    importer.finish()
    target.assert_equals_file()
    target.run("pack").succeeds()


def changed_source(target: Target) -> None:
    db = edited(open_file())
    importer = target.follow()
    db.pack()
    importer.fails("was packed")
    edit(db, 3)
    target.run("import Data.fs").fails("still has Data.fs open")
    target.follow("--keep-open").finish()
    assert state(target.client()) == state(db.storage)
    importer = target.follow()
    os.truncate("Data.fs", 4)
    importer.fails("or truncated")


def changed_target(target: Target) -> None:
    edited(open_file())
    importer = target.follow()
    target.run("end-import").succeeds()
    target.run("pack").fails("import is in progress")
    put(ZODB.DB(target.client()), early=True)
    importer.fails("another client wrote")


def undo_of_what_the_target_collected(target: Target) -> None:
    db = edited(open_file())
    put(db, logo=None)
    target.run("import Data.fs --keep-open").succeeds()
    target.run("end-import").succeeds()
    target.client().pack()
    importer = target.follow()
    db.undo(db.undoLog()[0]["id"])
    transaction.commit()
    importer.fails("the target was packed")


def large(target: Target) -> None:
    """Measures the end of an import of MIGRATION_GB gigabytes of records, and the way back."""
    size = float(os.environ.get("MIGRATION_GB", "0.05")) * 1e9
    needed, free = 2.3 * size + 2e9, shutil.disk_usage(".").free
    assert free > needed, f"{needed / 1e9:.1f} GB must be free in TMPDIR, not {free / 1e9:.1f}"
    db, timeout, file = ZODB.DB(open_file()), 600 + size / 1e6, Path("Data.fs")
    while file.stat().st_size < size:
        with db.transaction() as connection:
            pages = [
                PersistentMapping(text=os.urandom(PAGE_BYTES)) for _ in range(PAGES_PER_COMMIT)
            ]
            root = connection.root()
            root["folder"] = PersistentMapping(pages=pages, previous=root.get("folder"))

    def edit_slowly(number: int) -> None:
        time.sleep(0.05)
        edit(db, number)

    writer, started = Repeater(edit_slowly), time.monotonic()
    importer = target.follow(timeout=timeout)
    caught_up = time.monotonic() - started
    writer.advance(40)
    writer.stop()
    edit(db, 0)
    started, last, objects = time.monotonic(), db.lastTransaction(), len(db.storage)
    db.close()
    importer.finish()
    ended, client = time.monotonic() - started, target.client()
    assert (client.lastTransaction(), len(client)) == (last, objects)
    edited(client)
    started = time.monotonic()
    assert "exported 3 transactions" in target.run("export Data.fs --append").succeeds(timeout)
    print(
        f"{file.stat().st_size / 1e9:.2f} GB, {objects} objects, {writer.completed} live commits: "
        f"caught up after {caught_up:.0f} s; ended {ended:.2f} s after the last commit; "
        f"export --append took {time.monotonic() - started:.1f} s",
        flush=True,
    )
    assert ended < END_S_MAX
