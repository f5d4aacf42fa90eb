"""Generates random pickles and says what ZODB and ZEO make of them.

Calls arrive on standard input as ZEO messages and are answered on standard output.
"""

import collections
import datetime
import decimal
import io
import pickle
import struct
import sys
import time
import zlib
from collections.abc import Callable
from dataclasses import dataclass
from random import Random
from typing import Any

import zodbpickle.pickle
from persistent.timestamp import TimeStamp
from ZEO.asyncio import marshal
from ZODB.serialize import referencesf


@dataclass
class Reference:
    """Pickled as its persistent ID."""

    pid: Any


@dataclass
class Page:
    """An instance with state."""

    content: Any


def plain(rng: Random) -> Any:
    """A value that both wire encodings can carry."""
    size = rng.choice([0, 1, 8, 8, 40, 300])
    text = "".join(rng.choices("aQ.'\"\\\n\0é€😀", k=size))
    number = rng.getrandbits(63) >> rng.randrange(64)
    return rng.choice([None, True, False, number, -number, rng.random(), text, rng.randbytes(size)])


def exotic(rng: Random) -> Any:
    """A value that only a pickle can carry."""
    return rng.choice(
        [
            plain(rng),
            rng.getrandbits(120) - (1 << 119),
            "\ud800x",
            {1, 2},
            frozenset([3]),
            bytearray(b"12345678"),
            range(3),
            decimal.Decimal("1.5"),
            datetime.datetime(2020, 1, 2, tzinfo=datetime.UTC),
        ]
    )


def tree(rng: Random, leaf: Callable[[Random], Any], *, objects: bool) -> Any:
    """Nested containers, in which values are shared."""
    kinds: list[Callable[[list[Any]], Any]] = [
        list,
        tuple,
        lambda items: {f"k{index}": item for index, item in enumerate(items)},
    ]
    if objects:
        kinds += [Page, collections.deque, lambda items: collections.OrderedDict(enumerate(items))]
    made = [leaf(rng) for _ in range(rng.choice([1, 5, 20, 200]))]
    for _ in range(rng.randrange(1, 7)):
        items = rng.choices(made, k=rng.randrange(4)) + rng.choices(made[-3:], k=rng.randrange(3))
        made.append(rng.choice(kinds)(items))
    return made


def reference(rng: Random, protocol: int) -> Reference:
    """A reference in one of the formats that the protocol allows."""
    # Python 2 wrote ASCII object IDs as strings; before protocol 3 there is no other way.
    oid: Any = "".join(rng.choices("abcdefgh", k=8))
    if protocol == 0:
        return Reference(oid)
    if protocol >= 3 and rng.random() < 0.9:
        oid = rng.randbytes(8)
    weak = [[oid], ["w", (oid,)], ["n", ("other", oid)], ["m", ("other", oid, Page)]]
    return Reference(rng.choice([oid, oid, (oid, Page), (oid, ("app", "Page")), rng.choice(weak)]))


def new_references(data: bytes) -> list[bytes]:
    """The rules of referencesf for protocols 4 and 5, which zodbpickle cannot read."""
    pids: list[Any] = []

    class Unpickler(pickle._Unpickler):
        def persistent_load(self, pid: Any) -> None:
            pids.append(pid)

    unpickler = Unpickler(io.BytesIO(data))
    unpickler.load()
    unpickler.load()
    oids = [pid[0] if isinstance(pid, tuple) else pid for pid in pids if not isinstance(pid, list)]
    return [oid.encode() if isinstance(oid, str) else oid for oid in oids]


def record(seed: int, protocol: int) -> tuple[bytes, list[bytes], str]:
    """An object record, its references and its class."""
    rng = Random(seed)
    base: Any = zodbpickle.pickle.Pickler if protocol <= 3 else pickle.Pickler

    class Pickler(base):
        def persistent_id(self, value: Any) -> Any:
            return value.pid if isinstance(value, Reference) else None

    def leaf(rng: Random) -> Any:
        return reference(rng, protocol) if rng.random() < 0.4 else exotic(rng)

    file = io.BytesIO()
    pickler = Pickler(file, protocol)
    arguments = (leaf(rng),)
    pickler.dump(rng.choice([Page, (Page, arguments), (("__main__", "Page"), None)]))
    state = tree(rng, leaf, objects=True)
    state += [state, arguments]
    pickler.dump(state)
    data = file.getvalue()
    oids = referencesf(data) if protocol <= 3 else new_references(data)
    return b".z" + zlib.compress(data) if rng.random() < 0.2 else data, oids, "__main__.Page"


def pickled(seed: int, protocol: int) -> tuple[bytes]:
    """Any value."""
    return (pickle.dumps(tree(Random(seed), exotic, objects=True)[-12:], protocol),)


def describe(*pickles: bytes) -> tuple[str, ...]:
    """The values, with their types."""
    return tuple(ascii(pickle.loads(data)) for data in pickles)


def request(seed: int, protocol: bytes) -> tuple[bytes]:
    """A call as a client encodes it."""
    rng = Random(seed)
    message_id = rng.choice([rng.getrandbits(40), (rng.randbytes(8), rng.randbytes(8))])
    args = tuple(tree(rng, plain, objects=False)[-6:])
    return (marshal.encoder(protocol)(message_id, False, "echo", args),)


def is_echo(protocol: bytes, call: bytes, reply: bytes) -> tuple[bool]:
    """Whether a client would take the reply for the call's arguments."""
    decode = marshal.decoder(protocol)
    message_id, _, _, args = decode(call)
    return (ascii(decode(reply)) == ascii((message_id, 0, ".reply", args)),)


def timestamp(seconds: float) -> tuple[bytes, float]:
    """The transaction ID for a time, and its time."""
    stamp = TimeStamp(*time.gmtime(seconds)[:5], seconds % 60)
    return stamp.raw(), stamp.timeTime()


def serve(functions: dict[str, Any]) -> None:
    """Answers calls until the input ends."""
    while prefix := sys.stdin.buffer.read(4):
        message = sys.stdin.buffer.read(struct.unpack(">I", prefix)[0])
        message_id, _, name, args = marshal.pickle_decode(message)
        reply = marshal.encode(message_id, 0, ".reply", functions[name](*args))
        sys.stdout.buffer.write(struct.pack(">I", len(reply)) + reply)
        sys.stdout.buffer.flush()


if __name__ == "__main__":
    serve(globals())
