"""`export --append` to the file that was imported."""

import os
import sys
from contextlib import closing
from pathlib import Path

import transaction
import ZODB
from scenarios.support import MIB, WAIT_S, put
from ZODB.utils import z64

from .support import Command, Target, edit, edited, history, open_file

APPEND = "export Data.fs --append"


def continues_the_file(target: Target) -> None:
    os.mkdir("Data.fs.blobs")
    Path("Data.fs.blobs/.layout").write_text("lawn")
    with closing(edited(open_file())) as old:
        before = history(old.storage)
    target.run("import Data.fs").succeeds()
    db = ZODB.DB(target.client())
    db.undo(db.undoLog()[0]["id"])
    transaction.commit()
    edit(db, 3)
    put(db, large=bytes(2 * MIB))
    # The kernel kills the export in its third transaction.
    limited = ["prlimit", f"--fsize={MIB}", "--core=0", target.binary, *APPEND.split()]
    assert Command(*limited, "--server", target.server).process.wait(WAIT_S) < 0
    assert os.path.getsize("Data.fs") == MIB
    with closing(open_file(read_only=True)) as file:
        assert history(file) == before
    assert "exported 3 transactions" in target.run(APPEND).succeeds()
    assert "exported 0 transactions" in target.run(APPEND).succeeds()
    target.assert_equals_file()
    Command(sys.executable, "-m", "ZODB.scripts.fstest", "Data.fs").succeeds()
    with closing(open_file()) as file:
        assert len(file.history(z64, 99)) == len(db.history(z64, 99))


def refusals(target: Target) -> None:
    def refused(message: str, flags: str = "") -> None:
        before = Path("Data.fs").read_bytes(), set(Path().glob("Data.fs.blobs/**/*"))
        target.run(f"{APPEND} {flags}").fails(message)
        assert (Path("Data.fs").read_bytes(), set(Path().glob("Data.fs.blobs/**/*"))) == before

    target.run(APPEND).fails("no such file")
    with closing(edited(open_file())) as old:
        put(old, logo=None)
        target.run("import Data.fs --keep-open").succeeds()
        target.run("end-import").succeeds()
        refused("has it open")
        old.pack()
    refused("check --blob-dir", "--blob-dir elsewhere")
    db = ZODB.DB(target.client())
    db.undo(db.undoLog()[0]["id"])
    transaction.commit()
    put(db, large=bytes(MIB))
    refused("a pack has removed object")
    db.pack()
    refused("packed beyond")
    with closing(ZODB.DB(open_file())) as old:
        put(old, diverged=True)
    refused("another history")
