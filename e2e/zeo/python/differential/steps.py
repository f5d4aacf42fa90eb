"""Chooses random steps. The state of the database is read from the stock server."""

from __future__ import annotations

import base64
import random
from collections.abc import Callable
from typing import Any

from persistent.timestamp import TimeStamp
from ZODB.serialize import referencesf
from ZODB.utils import maxtid, p64, u64, z64

from .records import Content
from .side import Side, Transaction

Step = tuple[Any, ...]

FIRST_TID = TimeStamp(2020, 1, 1, 0, 0, 0).raw()
# One minute.
TID_STEP = 1 << 32
# The last size is above that from which a node stages a transaction.
SIZES, SIZE_WEIGHTS = (0, 10, 5000, 70_000, 300_000), (10, 40, 10, 2, 1)
TEXTS = ("", "admin", "Zoë", "/plone/front-page\n✓")
EXTENSIONS: tuple[dict[str, Any], ...] = (
    {},
    {},
    {"tag": "a"},
    {"tag": "b", "count": 1 << 40, "ratio": 0.5, "raw": b"\xff", "none": None, "flag": True},
)


class Generator:
    def __init__(self, seed: int, stock: Side) -> None:
        self._random = random.Random(seed)
        self._stock = stock
        self._kinds = {z64: "mapping"}
        self._last_tid = FIRST_TID
        self._packed = self._last_undo_or_deletion = z64
        self._tids: list[bytes] = []
        self._revisions: dict[bytes, list[bytes]] = {}

    def next(self) -> Step:
        if not self._tids:
            transaction = self._transaction()
            transaction.writes.append((z64, z64, Content("mapping", 0)))
            return "commit", transaction
        weights: dict[Callable[[], Step], int] = {
            self._write: 60,
            self._undo: 14,
            self._delete: 3,
            self._read: 110,
            self._pack: 3,
            self._restart: 1,
        }
        return self._random.choices(list(weights), list(weights.values()))[0]()

    def observe(self, step: Step, reply: Any) -> None:
        if step[0] == "pack":
            self._packed = max(self._packed, step[1])
        if step[0] == "commit" and isinstance(reply, dict) and "tid" in reply:
            self._tids.append(reply["tid"])
            if step[1].undo_ids or any(content is None for _, _, content in step[1].writes):
                self._last_undo_or_deletion = reply["tid"]
            for _, oids in reply["invalidations"]:
                for oid in oids:
                    self._revisions.setdefault(oid, []).append(reply["tid"])

    def _chance(self, probability: float) -> bool:
        return self._random.random() < probability

    def _transaction(self) -> Transaction:
        self._last_tid = p64(u64(self._last_tid) + TID_STEP)
        choice = self._random.choice
        transaction = Transaction(self._last_tid, choice(TEXTS), choice(TEXTS), choice(EXTENSIONS))
        if self._tids and self._chance(0.08):
            transaction.end = choice(("abort", "vote-abort"))
        return transaction

    def _reachable(self) -> dict[bytes, tuple[bytes, list[bytes]]]:
        """The serial and the references of each object that an application could change."""
        found, pending = {}, [z64]
        while pending:
            oid = pending.pop()
            if oid not in found:
                reply = self._stock.run("call", "loadBefore", oid, maxtid)
                if isinstance(reply, tuple):
                    found[oid] = (reply[1], referencesf(reply[0]))
                    pending += found[oid][1]
        return found

    def _content(self, kind: str, references: list[bytes]) -> Content:
        (size,) = self._random.choices(SIZES, SIZE_WEIGHTS)
        return Content(kind, self._random.randrange(1 << 20), tuple(references), size)

    def _serial(self, oid: bytes, current: bytes) -> bytes:
        stale = self._chance(0.4 if self._kinds[oid] in ("length", "counter") else 0.08)
        return self._random.choice(self._revisions.get(oid, [current])[-3:]) if stale else current

    def _write(self) -> Step:
        transaction = self._transaction()
        reachable = self._reachable()
        count = min(len(reachable), self._random.choice((0, 1, 1, 1, 2, 2, 4)))
        for oid in self._random.sample(list(reachable), count):
            serial, references = reachable[oid]
            references = [to for to in references if to in reachable and self._chance(0.85)]
            if self._kinds[oid] == "mapping":
                if self._chance(0.2):
                    references.append(self._random.choice(list(reachable)))
                while len(reachable) < 15 and self._chance(0.55):
                    references.append(self._create(transaction))
            content = self._content(self._kinds[oid], references)
            transaction.writes.append((oid, self._serial(oid, serial), content))
        if reachable and self._chance(0.15):
            oid = self._random.choice(list(reachable))
            transaction.read_current.append((oid, self._serial(oid, reachable[oid][0])))
        return "commit", transaction

    def _create(self, transaction: Transaction) -> bytes:
        oid = p64(len(self._kinds))
        kind = self._random.choice(("mapping", "mapping", "length", "counter", "blob"))
        self._kinds[oid] = kind
        transaction.writes.append((oid, z64, self._content(kind, [])))
        return oid

    def _undo(self) -> Step:
        transaction = self._transaction()
        # The first transaction created the root, without which nothing more could be written.
        recent = self._tids[1:][-self._random.choice((1, 3, 8)) :] or [self._last_tid]
        tids = self._random.sample(recent, min(len(recent), self._random.choice((1, 1, 1, 2))))
        transaction.undo_ids = [base64.b64encode(tid) for tid in sorted(tids, reverse=True)]
        return "commit", transaction

    def _delete(self) -> Step:
        """Deletes garbage, as an external collector does."""
        transaction = self._transaction()
        garbage = sorted(set(self._revisions) - set(self._reachable()))[-5:]
        if garbage:
            oid = self._random.choice(garbage)
            transaction.writes.append((oid, self._serial(oid, self._revisions[oid][-1]), None))
        return "commit", transaction

    def _pack(self) -> Step:
        """Packs after the last undo or deletion. Before those, the servers differ harmlessly:
        FileStorage also keeps the revision that an undo copied, and a node keeps the last revision
        of garbage that is written again."""
        return "pack", max(self._random.choice(self._tids[-10:]), self._last_undo_or_deletion)

    def _restart(self) -> Step:
        """If a pack has removed the last transaction, runzeo restarts with an earlier one."""
        last = self._tids[-1]
        return ("restart",) if self._stock.iterate(last, last) else self._write()

    def _read(self) -> Step:
        choice, randrange = self._random.choice, self._random.randrange
        known = list(self._revisions)
        oid = p64(1 << 40) if self._chance(0.03) else choice(choice((known, known[-12:])))
        revision = choice(self._revisions.get(oid, self._tids)[-4:])
        tid = choice(self._tids[-20:])
        near = p64(u64(choice((tid, revision))) + choice((-1, 0, 1)))
        first, last = randrange(4), choice((-20, -3, 0, 2, 6))
        blobs = [oid for oid in known if self._kinds[oid] == "blob"][-5:]
        blob = choice(blobs or [oid])
        exists = self._stock.exists(oid)
        steps: list[Step] = [
            ("call", "loadBefore", oid, maxtid),
            ("call", "loadBefore", oid, near),
            ("call", "loadSerial", oid, choice((revision, revision, tid))),
            ("current_tid", oid),
            ("call", "lastTransaction"),
            ("listing", "history", oid, choice((1, 2, 100))),
            ("listing", "undoLog", first, last),
            ("listing", "undoInfo", first, last, choice((None, {"tag": "a"}, {"user_name": b""}))),
            # Up to the pack point, a node answers None, and the client drops its cache.
            ("invalidations_since", tid if tid > self._packed else self._tids[-1]),
            ("blob", blob, choice(self._revisions.get(blob, self._tids)[-3:])),
            ("iterate", near, choice((None, choice(self._tids[-20:])))),
            ("current_record", choice((None, oid)) if exists else None, len(self._kinds)),
            ("length",),
        ]
        return choice(steps)
