"""Stock clients write to the same BTrees."""

import random
from typing import Any

from BTrees.IOBTree import IOBTree
from BTrees.OOBTree import OOTreeSet
from persistent.mapping import PersistentMapping
from ZODB.ConflictResolution import ConflictResolvingStorage
from ZODB.POSException import ConflictError

from .cluster import Cluster
from .support import once, put

ROUNDS = 150


def merged_in_the_server(cluster: Cluster) -> None:
    """Two clients overlap in every round, while buckets split. Neither is left a merge that it
    could do, and each sees the other's changes."""
    merged_by_clients = []
    resolve = ConflictResolvingStorage.tryToResolveConflict

    def count(*arguments: Any) -> bytes:
        merged_by_clients.append(resolve(*arguments))
        return merged_by_clients[-1]

    ConflictResolvingStorage.tryToResolveConflict = count
    first, second = cluster.open(server_sync=True), cluster.open(server_sync=True)
    put(first, pages=IOBTree(), names=OOTreeSet())
    keys, committed = random.Random(1).sample(range(10**6), 2 * ROUNDS), set()

    def add(root: Any, key: int) -> None:
        root["pages"][key] = (f"Page {key}", PersistentMapping(key=key))
        root["names"].add(f"page-{key}")

    def overlap(root: Any) -> int:
        late, early = keys.pop(), keys.pop()
        add(root, late)
        once(second, lambda root: add(root, early))
        committed.add(early)
        return late

    def check(root: Any) -> None:
        root["pages"]._check()
        root["names"]._check()
        assert {page["key"] for _, page in root["pages"].values()} == committed
        assert set(root["names"]) == {f"page-{key}" for key in committed}

    while keys:
        try:
            committed.add(once(first, overlap))
        except ConflictError:
            # One of them has split a bucket.
            continue
    assert len(committed) > 1.7 * ROUNDS and not merged_by_clients
    assert first.storage.server_status()["conflicts_resolved"] > ROUNDS / 3
    once(first, check)
    once(second, check)
