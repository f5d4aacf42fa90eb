"""Replies in which a node may differ from runzeo. Each is listed in the compatibility reference."""

from __future__ import annotations

import base64
from typing import Any

from .side import Error, Side
from .steps import Step


def is_refused_undo_of_deletion(step: Step, expected: Any, stock: Side) -> bool:
    """FileStorage cannot compare two deletions of an object. A node takes them as equal states."""
    if step[0] != "commit" or expected != Error("UndoError"):
        return False
    return any(
        data is None and not stock.exists(oid)
        for tid in map(base64.b64decode, step[1].undo_ids)
        for *_, records in stock.iterate(tid, tid)
        for oid, data in records.items()
    )


def names_another_conflict(step: Step, expected: Any, actual: Any, stock: Side) -> bool:
    """Both refuse a commit, and the node names another of its objects that really conflicts."""
    conflicts = (isinstance(it, Error) and it.name == "ConflictError" for it in (expected, actual))
    if step[0] != "commit" or not all(conflicts):
        return False
    oid, (committed, read) = actual.details
    return bool(
        oid != expected.details[0]
        and any(write[:2] == (oid, read) for write in step[1].writes)
        and read != committed == stock.run("call", "getTid", oid)
    )
