"""What every supported client version must do."""

from __future__ import annotations

from typing import Any

import transaction
from BTrees.OOBTree import OOBTree
from ZODB.POSException import ReadOnlyError

from .cluster import Cluster
from .support import (
    Repeater,
    connections,
    once,
    put,
    read_blobs,
    retried,
    store_blobs,
    wait_until,
)


def client_fails_over(cluster: Cluster) -> None:
    writer, other = cluster.open(), cluster.open()
    put(writer, ledger=OOBTree({-1: None}))
    _resolves_a_conflict(cluster)
    blobs = store_blobs(writer, ["before"], 300_000)
    for node in cluster.nodes[1:]:
        cluster.wait_caught_up(node)
    on_standby = cluster.standby.open_read_only()
    fallback = cluster.nodes[2].open_read_only(read_only=False, read_only_fallback=True)
    _refuses_writes(fallback)

    writes = Repeater(lambda n: retried(writer, lambda root: root["ledger"].insert(n, None)))

    def all_see_acknowledged_commits() -> None:
        writes.advance(20)
        expected = set(range(writes.completed))
        for db in (other, on_standby, fallback):
            wait_until("a client with a cache sees every commit", _sees(db, expected))

    all_see_acknowledged_commits()
    cluster.fail_over()
    all_see_acknowledged_commits()
    cluster.switch_over()
    all_see_acknowledged_commits()
    writes.stop()

    assert connections(writer) >= 3, "the writer did not follow both changes of the primary"
    assert connections(on_standby) == 1, "a change of role disconnected a read-only client"
    assert _sees(cluster.open(), set(range(writes.completed)))()
    blobs |= store_blobs(writer, ["after"], 300_000)
    assert read_blobs(cluster.open()) == blobs


def _sees(db: Any, keys: set[int]) -> Any:
    return lambda: keys <= retried(db, lambda root: set(root["ledger"]))


def _resolves_a_conflict(cluster: Cluster) -> None:
    db = cluster.open()
    manager = transaction.TransactionManager()
    db.open(manager).root()["ledger"][-2] = None
    once(cluster.open(), lambda root: root["ledger"].insert(-3, None))
    manager.commit()
    assert once(db, lambda root: list(root["ledger"])) == [-3, -2, -1]


def _refuses_writes(db: Any) -> None:
    try:
        put(db, written=True)
    except ReadOnlyError:
        return
    raise AssertionError("a replica accepted a write")
