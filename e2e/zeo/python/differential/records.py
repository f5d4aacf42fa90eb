"""Object records as ZODB writes them."""

from __future__ import annotations

import io
import pickle
from dataclasses import dataclass
from typing import Any

from BTrees.Length import Length
from persistent.mapping import PersistentMapping
from ZODB.blob import Blob
from ZODB.tests.ConflictResolution import PCounter

# runzeo resolves conflicts of both counters itself. A node resolves `length` and delegates
# `counter` to the client. The other two cannot be resolved.
CLASSES = {"mapping": PersistentMapping, "length": Length, "counter": PCounter, "blob": Blob}


@dataclass(frozen=True)
class Reference:
    oid: bytes


@dataclass(frozen=True)
class Content:
    """What one revision of an object holds."""

    kind: str
    number: int
    references: tuple[bytes, ...] = ()
    # Of the padding of a mapping, or of the file of a blob.
    size: int = 0

    def padding(self) -> bytes:
        return (self.number.to_bytes(3, "big") * (self.size // 3 + 1))[: self.size]

    def record(self) -> bytes:
        items = {"refs": [Reference(oid) for oid in self.references], "pad": self.padding()}
        states = {
            "mapping": {"data": {"number": self.number, **items}},
            "length": self.number,
            "counter": {"_value": self.number},
            "blob": None,
        }
        output = io.BytesIO()
        pickler = _Pickler(output, 3)
        pickler.dump(CLASSES[self.kind])
        pickler.dump(states[self.kind])
        return output.getvalue()


class _Pickler(pickle.Pickler):
    def persistent_id(self, obj: Any) -> bytes | None:
        return obj.oid if isinstance(obj, Reference) else None
