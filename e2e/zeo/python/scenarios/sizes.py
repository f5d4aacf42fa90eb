"""Field cases about large transactions and large databases."""

from __future__ import annotations

import time
from typing import Any

import ZODB
from persistent.mapping import PersistentMapping
from ZODB.Connection import TransactionMetaData
from ZODB.utils import maxtid, z64

from .cluster import Cluster
from .support import MIB, Repeater, connections, content, note, once, put


def large_transaction(cluster: Cluster) -> None:
    size, count = 100_000, 5000
    small = cluster.open()
    put(small, page=PersistentMapping())
    commits = Repeater(lambda n: once(small, lambda root: root["page"].update(n=n)))
    commits.advance(10)
    storage = cluster.open().storage
    handle = TransactionMetaData()
    storage.tpc_begin(handle)
    oids = [storage.new_oid() for _ in range(count)]
    for number, oid in enumerate(oids):
        storage.store(oid, z64, content(oid, size), "", handle)
        if number % 250 == 0:
            commits.advance(1)
            _assert_no_reason_to_fail_over(cluster)
    storage.tpc_vote(handle)
    storage.tpc_finish(handle)
    commits.advance(10)
    commits.stop()
    _assert_no_reason_to_fail_over(cluster)
    assert connections(small) == 1

    cluster.wait_caught_up(cluster.standby)
    peaks = [node.process_counter("status", "VmHWM") for node in cluster.nodes]
    note(f"{commits.completed} small commits; peak memory {[p // MIB for p in peaks]} MiB")
    assert max(peaks) < 256 * MIB, "a node exceeded its memory limit"
    replica = cluster.standby.open_read_only().storage
    for oid in oids[::50]:
        assert replica.loadBefore(oid, maxtid)[0] == content(oid, size)


def _assert_no_reason_to_fail_over(cluster: Cluster) -> None:
    report = cluster.primary.ask("report")
    assert report["serving"], report
    # The operator acts on a write that has waited for three seconds.
    assert report["write_stall_ms"] < 3000, report


def start_does_not_read_the_data(cluster: Cluster) -> None:
    """Compares the bytes that a start reads, which unlike its duration do not depend on load."""
    node = cluster.primary

    def read_at_start() -> int:
        # A node checkpoints after a quiet second, and replays the log from there.
        time.sleep(3)
        node.ask("kill")
        node.ask("start")
        node.ask("promote")
        db = cluster.open()
        assert once(db, lambda root: root["marker"])
        read = node.process_counter("io", "rchar")
        db.close()
        # A start verifies the engine's journal twice before it replays it. Only the replay counts.
        journals = node.data_dir.rglob("*.jnl")
        return read - 2 * sum(path.stat().st_blocks * 512 for path in journals)

    put(cluster.open(), marker=True)
    _add_records(cluster.open(), 20_000)
    with_few = read_at_start()
    _add_records(cluster.open(), 180_000)
    with_many = read_at_start()
    cluster.open().pack()
    after_pack = read_at_start()
    note(f"read at start: {with_few // MIB}, {with_many // MIB} and {after_pack // MIB} MiB")
    # The data grew by 180 MB. The bound allows for the engine's journal and a log segment.
    assert max(with_many, after_pack) < with_few + 32 * MIB


def _add_records(db: ZODB.DB, count: int) -> None:
    """Adds records of 1 KB, and then replaces every tenth, which gives a pack work to do."""
    storage = db.storage

    def commit(oids: list[bytes], serial: bytes) -> Any:
        handle = TransactionMetaData()
        storage.tpc_begin(handle)
        for oid in oids:
            storage.store(oid, serial, content(oid, 1000), "", handle)
        storage.tpc_vote(handle)
        return storage.tpc_finish(handle)

    for _ in range(count // 2000):
        oids = [storage.new_oid() for _ in range(2000)]
        commit(oids[::10], commit(oids, z64))
    db.close()
