"""Generates conflicts on BTrees, and compares a merge with what ZODB and BTrees make of them."""

import datetime
import importlib
import io
import logging
import pickle
import struct
import zlib
from dataclasses import dataclass
from random import Random
from typing import Any

import BTrees
import zodbpickle.pickle
from oracle import Page, Reference, serve
from persistent.mapping import PersistentMapping
from ZODB import ConflictResolution
from ZODB._compat import PersistentUnpickler
from ZODB.POSException import ConflictError
from ZODB.serialize import referencesf

FAMILIES = [family for family in BTrees._FAMILIES if family != "fs"]
KINDS = ["Bucket", "Set", "BTree", "TreeSet"]
RANGES = {
    "I": (-(2**31), 2**31 - 1),
    "U": (0, 2**32 - 1),
    "L": (-(2**63), 2**63 - 1),
    "Q": (0, 2**64 - 1),
    "O": (-(2**100), 2**100),
}


def persistent_id(_pickler: Any, value: Any) -> Any:
    return value.pid if type(value) is Reference else None


class Pickler(zodbpickle.pickle.Pickler):
    persistent_id = persistent_id


class NewPickler(pickle.Pickler):
    """For protocols 4 and 5, which ZODB cannot read."""

    persistent_id = persistent_id


class Python2Pickler(pickle._Pickler):
    """Writes ASCII text as the `str` of Python 2."""

    persistent_id = persistent_id

    def save_str(self, text: str) -> None:
        if not text.isascii():
            return super().save_str(text)
        if self.bin:
            self.write(pickle.BINSTRING + struct.pack("<i", len(text)) + text.encode())
        else:
            self.write(pickle.STRING + repr(text).encode() + b"\n")
        return self.memoize(text)

    dispatch = pickle._Pickler.dispatch | {str: save_str}


class Generator:
    """Makes the three revisions of a conflict. Unless `odd` is set, the server must merge them
    whenever BTrees does."""

    def __init__(self, seed: int) -> None:
        rng = self.rng = Random(seed)
        self.odd = rng.random() < 0.5
        self.family, self.kind = rng.choice(FAMILIES + 6 * ["OO", "IO"]), rng.choice(KINDS)
        self.cls = self.class_of(self.family, self.kind)
        self.protocol = rng.choice([0, 1, 2, 3, 3, 3] + self.odd * [rng.choice([3, 4, 5])])
        self.python_2 = self.protocol < 3 and rng.random() < 0.3
        self.alphabet = "ab\n'\0" if self.python_2 else "ab\n'\0é€\uffff"
        self.key_type = rng.choice([int, str, str] + (self.protocol >= 3) * [bytes])
        self.keys = [self.key() for _ in range(rng.choice([4, 8, 8, 16, 16, 16, 40, 40, 400]))]
        self.values = [self.value() for _ in range(rng.choice([2, 3, 3, len(self.keys)]))]
        has_next = self.kind in KINDS[:2] and self.protocol > 0 and rng.random() < 0.6
        self.next = Reference((self.oid(), self.cls)) if has_next else None

    @staticmethod
    def class_of(family: str, kind: str) -> Any:
        return getattr(importlib.import_module(f"BTrees.{family}BTree"), family + kind)

    def rarely(self, chance: float = 0.02) -> bool:
        return self.odd and self.rng.random() < chance

    def integer(self, letter: str) -> int:
        low, high = RANGES[letter]
        number = self.rng.randint(low, high) >> self.rng.randrange(high.bit_length())
        if self.rarely(0.003):
            return self.rng.choice([low - 1, high + 1, True, 2**200])
        return self.rng.choice([low, high] + 10 * [number])

    def text(self) -> str:
        alphabet = self.alphabet + "😀\ud800" * self.rarely()
        return "".join(self.rng.choices(alphabet, k=self.rng.randrange(4)))

    def key(self) -> Any:
        if self.family[0] != "O" or self.key_type is int:
            return self.integer(self.family[0])
        return self.text() if self.key_type is str else self.rng.randbytes(self.rng.randrange(3))

    def oid(self) -> Any:
        oid = "\0\0\0\0\0\0\0" + self.rng.choice("abc")
        return oid.encode() if self.protocol >= 3 else oid

    def reference(self) -> Reference:
        oid, cls = self.oid(), PersistentMapping
        rare = [[oid], ["w", (oid,)], ["n", ("other", oid)], ["m", ("other", oid, cls)]]
        pids = [oid, (oid, cls), (oid, cls), (oid, ("app", "Gone")), self.rng.choice(rare)]
        return Reference(self.rng.choice(pids) if self.protocol else oid)

    def value(self) -> Any:
        rng, letter = self.rng, self.family[1]
        if letter == "F":
            if self.rarely():
                return rng.choice([0.1, 1, 1e300, float("nan")])
            return rng.choice([0.0, -0.0, float("inf"), rng.randrange(-999, 999) / 8])
        if letter != "O":
            return self.integer(letter)
        if not self.odd:
            return (rng.randrange(3), self.text(), [self.text()] * rng.randrange(3), None)
        return self.anything(2)

    def anything(self, depth: int) -> Any:
        rng = self.rng
        if depth and rng.random() < 0.5:
            items = [self.anything(depth - 1) for _ in range(rng.randrange(4))]
            return rng.choice([tuple, tuple, list])(items + items[:1] * rng.randrange(2))
        if self.rarely(0.04):
            cycle: list[Any] = []
            cycle.append(cycle)
            return rng.choice([{}, {"a": 1}, {1}, Page(1), cycle, datetime.UTC, float("nan")])
        day = rng.randint(1, 2)
        scalars = [None, None, 0, 1, True, False, 1.0, 0.0, -0.0, 2**64, 2**130, "a", b"a"]
        objects = [Page, len, datetime.date(2020, 1, day), datetime.datetime(2020, 1, day)]
        return rng.choice([rng.choice(scalars), rng.choice(objects), self.text(), self.reference()])

    def changed(self, old: dict[Any, Any]) -> dict[Any, Any]:
        rng, items = self.rng, dict(old)
        for key in rng.choices(self.keys, k=rng.choice([0, 1, 1, 1, 2, 3, 6])):
            if key in items and rng.random() < 0.5:
                # Only the server's rule on the first key is stricter than that of BTrees.
                if self.odd or key != min(old, default=None):
                    del items[key]
            elif isinstance(value := items.get(key), tuple) and self.rarely(0.5):
                at = rng.randint(0, len(value))
                items[key] = (*value[:at], self.anything(1), *value[at + rng.randrange(2) :])
            else:
                items[key] = rng.choice(self.values)
        return {} if rng.random() < 0.02 else items

    def state(self, items: dict[Any, Any]) -> Any:
        rng, keys, following = self.rng, sorted(items), self.next
        pairs = [(key,) if "Set" in self.kind else (key, items[key]) for key in keys]
        if pairs and self.rarely():
            other = (rng.choice([None, 1.5, "x", b"x", 7, (1,)]), *pairs[0][1:])
            pairs.insert(rng.randint(0, len(pairs)), rng.choice([other, pairs[0], pairs[0][:1]]))
        if rng.random() < 0.03 and self.protocol > 0 and (self.odd or self.kind in KINDS[:2]):
            following = rng.choice([None, Reference((self.oid(), self.cls))])
        if self.rarely():
            following = rng.choice([self.reference(), 1])
        flat = tuple(part for pair in pairs for part in pair)
        bucket = (flat, following) if following else (flat,)
        if self.kind in KINDS[:2]:
            return bucket
        if rng.random() < 0.02:
            first = self.reference()
            return rng.choice([(first,), (first, self.key(), self.reference())]), first
        return ((bucket,),) if pairs else None

    def record(self, items: dict[Any, Any]) -> bytes:
        rng, file = self.rng, io.BytesIO()
        protocol = rng.randrange(4) if self.rarely() and self.protocol < 3 else self.protocol
        base = Python2Pickler if self.python_2 else Pickler if protocol <= 3 else NewPickler
        cls = self.class_of(rng.choice(FAMILIES), self.kind) if self.rarely() else self.cls
        pickler = base(file, protocol)
        pickler.dump(rng.choice(8 * [cls] + [(cls, None), ((cls.__module__, cls.__name__), None)]))
        try:
            pickler.dump(self.state(items))
        except pickle.PicklingError:
            # Protocol 0 has only one form of references.
            return self.record(items)
        return b".z" + zlib.compress(file.getvalue()) if rng.random() < 0.15 else file.getvalue()

    def records(self) -> list[bytes]:
        share = self.rng.choice([0, 0.3, 0.5, 0.5, 0.7, 1])
        old = {key: self.rng.choice(self.values) for key in self.keys if self.rng.random() < share}
        return [self.record(items) for items in (old, self.changed(old), self.changed(old))]


def conflict(seed: int) -> tuple[list[bytes], list[str], bool]:
    """The old, committed and new record, what they cover, and whether the server may decline."""
    made = Generator(seed)
    records = made.records()
    covered = [made.cls.__name__, f"protocol {made.protocol}", f"Python 2: {made.python_2}"]
    covered += [f"compressed {at}" for at, data in enumerate(records) if data.startswith(b".z")]
    return records, covered, made.odd


def decompress(data: bytes) -> bytes:
    return zlib.decompress(data[2:]) if data.startswith(b".z") else data


@dataclass
class Storage(ConflictResolution.ConflictResolvingStorage):
    """Has the revisions 0 and 1 of one object."""

    records: list[bytes]
    _crs_untransform_record_data = staticmethod(decompress)

    def loadSerial(self, _oid: bytes, serial: int) -> bytes:
        return self.records[serial]


def describe(value: Any, lists: dict[int, int]) -> Any:
    """Shows the types of values, and which lists are the same object."""
    if isinstance(value, ConflictResolution.PersistentReference):
        return "reference", describe(value.data, {})
    if isinstance(value, list):
        return lists.setdefault(id(value), len(lists)), [describe(it, lists) for it in value]
    if isinstance(value, tuple):
        return tuple(describe(it, lists) for it in value)
    return ascii(value)


def load(data: bytes) -> tuple[Any, Any]:
    file = io.BytesIO(decompress(data))
    find, reference = ConflictResolution.find_global, ConflictResolution.PersistentReference
    unpickler = PersistentUnpickler(find, reference, file)
    loaded = unpickler.load(), unpickler.load()
    assert not file.read()
    return loaded


def in_python(storage: Storage, meta: Any) -> Any:
    """The state that the Python implementation of BTrees makes."""
    cls = meta[0] if isinstance(meta, tuple) else meta
    module, name = cls if isinstance(cls, tuple) else (cls.__module__, cls.__name__)
    factory = ConflictResolution.PersistentReferenceFactory()
    states = [ConflictResolution.state(storage, b"", at, factory) for at in range(3)]
    return getattr(importlib.import_module(module), name + "Py")()._p_resolveConflict(*states)


def compare(records: list[bytes], merged: bytes | None) -> tuple[str]:
    """Returns "merged", "declined", "refused" (also by BTrees), or what is wrong."""
    storage = Storage(records)
    try:
        expected = storage.tryToResolveConflict(b"\0" * 8, 1, 0, records[2])
    except ConflictError:
        return ("refused" if merged is None else "BTrees refuses this merge",)
    if merged is None:
        return ("declined",)
    meta, state = load(merged)
    found = describe((meta, state), {}), referencesf(decompress(merged))
    if found != (wanted := (describe(load(expected), {}), referencesf(expected))):
        return (f"{found} instead of {wanted}",)
    try:
        wanted = describe(in_python(storage, meta), {})
    except Exception as error:  # noqa: BLE001
        return (f"BTrees in Python raises {error!r}",)
    return ("merged" if describe(state, {}) == wanted else f"BTrees in Python makes {wanted}",)


if __name__ == "__main__":
    logging.disable()
    serve(globals())
