"""Usage: catalog.py index HOST:PORT SECONDS | catalog.py rebuild HOST:PORT SETS

index: four processes add documents to a catalog of BTrees, and a fifth makes unrelated commits.
rebuild: one transaction conflicts on every set of an index, while an editor changes some again.
Checks that no change is lost, and prints the totals as JSON.
"""

import json
import multiprocessing
import random
import statistics
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from multiprocessing.queues import Queue
from multiprocessing.synchronize import Barrier
from typing import Any

import transaction
import ZEO
from BTrees.IIBTree import IIBTree, IISet, IITreeSet
from BTrees.Length import Length
from persistent.mapping import PersistentMapping
from ZODB.POSException import ConflictError

Address = tuple[str, int]

TIMEOUT_SECONDS = 60
WRITERS = 4
INDEXES = 40
# Between a request's changes and its commit.
RENDER_SECONDS = 0.05
EDITED_SETS = 30
EDIT_PAUSE_SECONDS = 0.2


def add_document(root: Any) -> None:
    document = random.randrange(2**31)
    for index in root.indexes:
        index.update([document] if isinstance(index, IITreeSet) else {document: 1})
    root.count.change(1)


def change_other(root: Any) -> None:
    root.other["seen"] = time.time()


def write(
    address: Address,
    seconds: float,
    is_writer: bool,
    ready: Barrier,
    results: "Queue[tuple[bool, list[float], int, float]]",
) -> None:
    db = ZEO.DB(address)
    root, waits, conflicts = db.open().root, [], 0
    for index in root.indexes:
        index._p_activate()
    ready.wait(TIMEOUT_SECONDS)
    began = time.monotonic()
    while time.monotonic() < began + seconds:
        transaction.begin()
        (add_document if is_writer else change_other)(root)
        time.sleep(RENDER_SECONDS)
        asked = time.monotonic()
        try:
            transaction.commit()
            waits.append(time.monotonic() - asked)
        except ConflictError:
            conflicts += 1
            transaction.abort()
    results.put((is_writer, waits, conflicts, time.monotonic() - began))
    db.close()


def index_documents(address: Address, seconds: float) -> dict[str, float]:
    # The connections of this process are closed while it forks.
    with closing(ZEO.connection(address)) as connection:
        root = connection.root
        root.indexes = [IITreeSet([-1]) if at % 2 else IIBTree({-1: 1}) for at in range(INDEXES)]
        root.count, root.other = Length(), PersistentMapping()
        transaction.commit()
    context, roles = multiprocessing.get_context("fork"), [False] + [True] * WRITERS
    ready, results = context.Barrier(len(roles)), context.Queue()
    for is_writer in roles:
        arguments = (address, seconds, is_writer, ready, results)
        context.Process(target=write, args=arguments, daemon=True).start()
    other, *writers = sorted(results.get(timeout=seconds + TIMEOUT_SECONDS) for _ in roles)
    _, waits, conflicts, durations = zip(*writers, strict=True)
    commits = sum(map(len, waits))
    with closing(ZEO.connection(address)) as connection:
        for index in connection.root.indexes:
            index._check()
            assert len(index) - 1 == connection.root.count() == commits, "a document is lost"
    return {
        "perSecond": commits / max(durations),
        "failures": sum(conflicts),
        "otherMs": 1000 * statistics.mean(other[1]),
    }


def rebuild(address: Address, sets: int) -> dict[str, float]:
    indexer, site = ZEO.DB(address), ZEO.DB(address, server_sync=True)
    with indexer.transaction() as connection:
        connection.root.index = [IISet([0]) for _ in range(sets)]
    for each in indexer.open().root.index:
        each.add(-1)
    done, waits = threading.Event(), list[float]()

    def add(key: int, count: int) -> None:
        with site.transaction() as connection:
            for each in connection.root.index[:count]:
                each.add(key)

    def edit() -> None:
        while not waits or not done.wait(EDIT_PAUSE_SECONDS):
            asked = time.monotonic()
            add(2 + len(waits), EDITED_SETS)
            waits.append(time.monotonic() - asked)

    add(1, sets)
    with ThreadPoolExecutor(1) as pool:
        editor, began = pool.submit(edit), time.monotonic()
        try:
            transaction.commit()
        finally:
            seconds = time.monotonic() - began
            done.set()
        editor.result()
    with site.transaction() as connection:
        found = list(connection.root.index[0])
        assert found == list(range(-1, 2 + len(waits))), "a change is lost"
    indexer.close()
    site.close()
    return {"perSecond": sets / seconds, "failures": 0, "otherMs": 1000 * statistics.mean(waits)}


def main() -> None:
    load, (host, port), size = sys.argv[1], sys.argv[2].rsplit(":", 1), sys.argv[3]
    if load == "index":
        print(json.dumps(index_documents((host, int(port)), float(size))))
    else:
        print(json.dumps(rebuild((host, int(port)), int(size))))


if __name__ == "__main__":
    main()
