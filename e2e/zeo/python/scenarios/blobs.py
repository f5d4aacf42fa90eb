"""Field cases about blobs."""

from __future__ import annotations

from typing import Any

from ZEO.Exceptions import ClientDisconnected, ServerException
from ZODB.blob import Blob
from ZODB.Connection import TransactionMetaData
from ZODB.POSException import StorageError
from ZODB.serialize import ObjectWriter
from ZODB.utils import z64

from .cluster import Cluster, Node
from .support import MIB, note, read_blobs, store_blobs, wait_until

# The first version whose client sends the blobs of a transaction one after the other.
FIXED_CLIENT = "5.3"


def copied_once(cluster: Cluster) -> None:
    """A replica that was absent, and is killed while it catches up, gets only what it lacks."""
    db, replica = cluster.open(), cluster.nodes[2]
    blobs: dict[str, str] = {}

    def store(count: int) -> None:
        for _ in range(count):
            blobs.update(store_blobs(db, [f"blob-{len(blobs)}"], 2 * MIB))

    store(40)
    cluster.wait_caught_up(replica)
    # A checkpoint removes the stages. A restart before it would replay the last blobs.
    wait_until("the replica has checkpointed", lambda: not any(replica.data_dir.rglob("*.stage")))
    before = _blob_files(replica)
    assert len(before) == 40
    next_entry = replica.ask("report")["applied_index"] + 1
    replica.ask("kill")
    store(40)
    # Without the log, the replica needs a snapshot.
    wait_until("the log is released", lambda: _log_first(cluster) > next_entry)

    replica.ask("start")
    wait_until("half has arrived", lambda: len(_blob_files(replica)) >= 60)
    written = replica.process_counter("io", "wchar")
    replica.ask("kill")
    interrupted_at = len(_blob_files(replica))
    replica.ask("start")
    cluster.wait_caught_up(replica)
    written += replica.process_counter("io", "wchar")

    note(f"interrupted at {interrupted_at} of 80 blobs; wrote {written // MIB} MiB, lacked 80 MiB")
    assert written < 160 * MIB, "the replica wrote as much as a copy of everything"
    after = _blob_files(replica)
    assert {name: after.get(name) for name in before} == before, "old blobs were written again"
    assert read_blobs(replica.open_read_only()) == blobs


def _log_first(cluster: Cluster) -> int:
    return cluster.primary.ask("report")["log_first"]


def _blob_files(node: Node) -> dict[str, tuple[int, int]]:
    stats = {str(file): file.stat() for file in node.data_dir.rglob("*.blob")}
    return {name: (stat.st_ino, stat.st_mtime_ns) for name, stat in stats.items()}


def many_in_one_transaction(cluster: Cluster) -> None:
    blobs = store_blobs(cluster.open(), [f"blob-{n}" for n in range(6)], 8 * MIB)
    _interleaved_upload_commits_nothing(cluster)
    cluster.fail_over()
    assert read_blobs(cluster.open()) == blobs


def _interleaved_upload_commits_nothing(cluster: Cluster) -> None:
    """Sends the messages in the order that an old client produces when its socket is full."""
    storage = cluster.open().storage
    last = storage.lastTransaction()
    record = ObjectWriter().serialize(Blob())
    oids = [storage.new_oid(), storage.new_oid()]
    handle = TransactionMetaData()
    storage.tpc_begin(handle)
    try:
        for oid in oids:
            storage.store(oid, z64, record, "", handle)
            storage._async("storeBlobStart")
            storage._async("storeBlobChunk", oid * 100)
        for oid in oids:
            storage._async("storeBlobEnd", oid, z64, record, id(handle))
        storage.tpc_vote(handle)
    except (ClientDisconnected, ServerException, StorageError):
        storage.tpc_abort(handle)
    else:
        raise AssertionError("the vote accepted interleaved blobs")
    _assert_refused(cluster, last)


def from_an_old_client(cluster: Cluster) -> None:
    """Whether a client before 5.3 interleaves depends on timing. It never stores a wrong blob."""
    db = cluster.open()
    last = db.lastTransaction()
    try:
        blobs = store_blobs(db, ["first", "second", "third"], 8 * MIB)
    except (ClientDisconnected, ServerException, StorageError) as error:
        note(f"refused: {error!r}")
        _assert_refused(cluster, last)
    else:
        note("the client did not interleave")
        assert read_blobs(cluster.open()) == blobs


def _assert_refused(cluster: Cluster, last: Any) -> None:
    assert cluster.open().lastTransaction() == last
    wait_until(
        "the log names the client version that has the fix",
        lambda: any(
            "ZEO" in line and f" {FIXED_CLIENT}" in line
            for line in cluster.primary.ask("log").splitlines()
        ),
    )
