"""Clients that runzeo serves: those on Python 2.7, and those with long merges."""

import time
from pathlib import Path
from typing import Any

import transaction
import ZODB
from BTrees.IIBTree import IISet
from scenarios.support import Repeater, once, put, wait_until

from .support import Command, Target

INSTALL_S = 900
PYTHON_2_CLIENT = r"""
import sys, transaction, ZEO, ZODB
from BTrees.IIBTree import IISet
from ZODB.blob import Blob
from ZODB.POSException import ConflictError
if sys.argv[1] == "file":
    root = ZODB.connection("Data.fs", blob_dir="Data.fs.blobs").root
    assert (list(root.set), root.blob.open().read()) == ([0, 2], "\xff")
    sys.exit()
db = ZEO.DB(("127.0.0.1", int(sys.argv[1])), blob_dir="cache")
with db.transaction() as only:
    only.root.set, only.root.blob = IISet([0]), Blob("\xff")
with db.transaction() as merged, db.transaction() as first:
    merged.root.set.add(1)
    first.root.set.add(2)
db.undo(db.undoLog()[0]["id"])
transaction.commit()
try:
    with db.transaction() as refused, db.transaction() as first:
        refused.root.title, first.root.title = "a", "b"
    sys.exit("no conflict")
except ConflictError:
    pass
assert type(db.lastTransaction()) is str
db.close()
"""


def python_2(target: Target) -> None:
    create = "micromamba create --yes --prefix ./env --override-channels --channel conda-forge"
    Command(*create.split(), "python=2.7", "pip").succeeds(INSTALL_S)
    python, pins = ["env/bin/python", "-E"], Path(__file__).parents[2] / "requirements/python-2.txt"
    Command(*python, "-m", "pip", "install", "--requirement", pins).succeeds(INSTALL_S)
    Command(*python, "-c", PYTHON_2_CLIENT, str(target.address[1])).succeeds()
    target.run("export Data.fs --python2").succeeds()
    Command(*python, "-c", PYTHON_2_CLIENT, "file").succeeds()


class SlowSet(IISet):
    """Merging 100 of these takes longer than the lock is ever kept for a silent client."""

    def _p_resolveConflict(self, old: Any, committed: Any, new: Any) -> Any:
        time.sleep(0.1 if -1 in new[0] else 0)
        return IISet()._p_resolveConflict(old, committed, new)


def long_merge(target: Target) -> None:
    indexer, site = ZODB.DB(target.client()), ZODB.DB(target.client())
    put(site, sets=[SlowSet([0]) for _ in range(100)])
    wait_until("both see the sets", lambda: indexer.lastTransaction() == site.lastTransaction())
    for each in indexer.open().root.sets:
        each.add(-1)

    def edit(number: int) -> None:
        time.sleep(0.1)
        once(site, lambda root: [each.add(number + 1) for each in root["sets"]])

    editor = Repeater(edit)
    editor.advance(1)
    transaction.commit()
    editor.advance(2)
    editor.stop()
    found = once(site, lambda root: {tuple(each) for each in root["sets"]})
    assert found == {tuple(range(-1, editor.completed + 1))}
