"""Field cases about packing."""

from __future__ import annotations

import contextlib
import random
import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

import ZODB
from persistent.mapping import PersistentMapping
from ZEO.Exceptions import ClientDisconnected
from ZODB.POSException import POSKeyError
from ZODB.serialize import referencesf
from ZODB.utils import maxtid, z64

from .cluster import Cluster
from .support import (
    MIB,
    WAIT_S,
    Repeater,
    content,
    note,
    once,
    put,
    read_blobs,
    retried,
    store_blobs,
    wait_until,
)


def under_writes(cluster: Cluster) -> None:
    """Objects move between containers, as in a reindex, while packs run without a pause."""
    db = cluster.open()
    put(db, **{f"folder-{n}": PersistentMapping() for n in range(8)})
    put(db, garbage=PersistentMapping())
    garbage = once(db, lambda root: root.pop("garbage")._p_oid)

    def reindex(root: Any) -> None:
        source, target = (root[name] for name in random.sample(sorted(root), 2))
        if source:
            # Its only reference moves, and the object itself is not written.
            target[random.random()] = source.pop(random.choice(sorted(source)))
        if len(target) > 10:
            del target[random.choice(sorted(target))]
        source[random.random()] = PersistentMapping(child=PersistentMapping())

    def write(client: ZODB.DB, _: int) -> None:
        retried(client, reindex)

    def pack(_: int) -> None:
        # A transaction that began before the pack time may lose its snapshot, as with runzeo.
        packer.pack(time.time() - random.choice((0, 0.05)))

    packer = cluster.open()
    writers = [Repeater(partial(write, cluster.open())) for _ in range(2)]
    packs = Repeater(pack)
    packs.advance(15)
    for writer in writers:
        writer.advance(40)
    for repeater in (*writers, packs):
        repeater.stop()

    cluster.wait_caught_up(cluster.standby)
    on_primary = _walk(cluster.open())
    note(f"{packs.completed} packs; {len(on_primary)} objects are reachable")
    assert len(on_primary) > 30
    assert _walk(cluster.standby.open_read_only()) == on_primary
    assert not _exists(cluster.open(), garbage), "the packs collected nothing"


def _walk(db: ZODB.DB) -> dict[bytes, bytes]:
    """Loads every reachable record. A missing one raises POSKeyError."""
    records, pending = {}, [z64]
    while pending:
        oid = pending.pop()
        if oid not in records:
            records[oid] = db.storage.loadBefore(oid, maxtid)[0]
            pending += referencesf(records[oid])
    return records


def _exists(db: ZODB.DB, oid: bytes) -> bool:
    try:
        return db.storage.loadBefore(oid, maxtid) is not None
    except POSKeyError:
        return False


def interrupted(cluster: Cluster) -> None:
    """Kills the primary at each tenth of the time that a pack takes, alone or with its standby."""
    blobs: dict[str, str] = {}

    def make_garbage() -> ZODB.DB:
        db = cluster.open()
        names = [f"blob-{n}" for n in range(30)]
        blobs.update(store_blobs(db, random.sample(names, 20), 100_000))
        for name in random.sample(sorted(blobs), 3):
            once(db, partial(_remove, name))
            del blobs[name]
        put(db, objects=[PersistentMapping(data=content(n, 2000)) for n in range(1000)])
        return db

    def pack(db: ZODB.DB) -> bool:
        with contextlib.closing(db), contextlib.suppress(ClientDisconnected):
            db.pack()
            return True
        return False

    make_garbage().close()
    db = make_garbage()
    started = time.monotonic()
    assert pack(db)
    duration = time.monotonic() - started
    finished = []
    for tenth in range(10):
        packing = ThreadPoolExecutor(1).submit(pack, make_garbage())
        time.sleep(duration * tenth / 10)
        if tenth % 2:
            cluster.standby.ask("kill")
            cluster.primary.ask("kill")
            cluster.standby.ask("start")
            cluster.primary.ask("start")
            cluster.primary.ask("promote")
            cluster.standby.ask("pair")
        else:
            cluster.fail_over()
        finished.append(packing.result(WAIT_S))
        cluster.wait_caught_up(cluster.standby)
        assert read_blobs(cluster.open()) == blobs
        assert read_blobs(cluster.standby.open_read_only()) == blobs
    note(f"a pack takes {duration:.2f} s; {finished.count(False)} of 10 were interrupted")
    assert finished.count(False) >= 3

    assert pack(cluster.open())
    wait_until(
        "only the current blob files remain",
        lambda: all(len(list(n.data_dir.rglob("*.blob"))) == len(blobs) for n in cluster.nodes),
    )
    assert read_blobs(cluster.open()) == blobs


def _remove(name: str, root: Any) -> None:
    del root[name]


def nearly_full_volume(cluster: Cluster) -> None:
    """The live data is larger than the free space, so a pack cannot make a copy first."""
    db, volume = cluster.open(), cluster.primary.data_dir
    total = shutil.disk_usage(volume).total
    size = 100_000
    count = total * 3 // 10 // size

    def used() -> float:
        return 1 - shutil.disk_usage(volume).free / total

    def write(numbers: range, version: int, root: Any) -> None:
        for n in numbers:
            root.setdefault(n, PersistentMapping())["data"] = content((n, version), size)
            versions[n] = version

    versions: dict[int, int] = {}
    for first in range(0, count, 10):
        once(db, partial(write, range(first, min(first + 10, count)), 0))
    # Random objects, so that every file keeps some live records.
    while used() < 0.8:
        first = random.randrange(count - 10)
        once(db, partial(write, range(first, first + 10), random.randrange(1, 1 << 30)))
    # A node refuses writes before its volume is this full, so another file takes the rest.
    with (volume.parent / "ballast").open("wb") as ballast:
        while used() < 0.9:
            ballast.write(bytes(MIB))
            ballast.flush()

    db.pack()
    wait_until("the pack has freed a quarter of the volume", lambda: used() < 0.65)
    note(f"{total // MIB} MiB volume: 90 % used before the pack, {used():.0%} after")
    retried(db, partial(write, range(10), 0))
    stored = once(cluster.open(), lambda root: {n: root[n]["data"] for n in root})
    assert stored == {n: content((n, version), size) for n, version in versions.items()}
