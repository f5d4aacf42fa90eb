"""Field cases about the caches of clients."""

from __future__ import annotations

import contextlib
import time
import unittest
from functools import partial
from typing import Any

import ZODB
from persistent.mapping import PersistentMapping
from ZEO.ClientStorage import ClientStorage
from ZEO.Exceptions import ClientDisconnected
from ZODB.POSException import ConflictError
from ZODB.tests.racetest import RaceTests, T2ObjectsInc2Phase

from .cluster import Cluster
from .support import Repeater, once, put, retried, wait_until


def published_races(cluster: Cluster) -> None:
    """ZODB's reproducers of the races between loads and invalidations, on a replicated primary."""

    class Races(RaceTests, unittest.TestCase):
        def setUp(self) -> None:
            self._storage = self._new_storage_client()
            self.addCleanup(self._storage.close)

        def _new_storage_client(self) -> ClientStorage:
            return ClientStorage([cluster.primary.read_write])

    result = unittest.TextTestRunner().run(unittest.defaultTestLoader.loadTestsFromTestCase(Races))
    assert result.wasSuccessful() and result.testsRun >= 3 and not result.skipped


def races_through_failovers(cluster: Cluster) -> None:
    """The model of those reproducers, with readers on every node and changes of the primary."""
    model = T2ObjectsInc2Phase()
    once(cluster.open(), model.init)
    put(cluster.open(), **{f"own-{n}": PersistentMapping() for n in range(2)})
    for node in cluster.nodes:
        cluster.wait_caught_up(node)

    def advance(root: Any) -> None:
        model.assertStateOK(root)
        model.next(root)

    def verify(db: ZODB.DB, number: int, root: Any) -> None:
        # One object comes from the server while the others come from the caches.
        evicted = root[("obj1", "obj2", "phase")[number % 3]]
        evicted._p_invalidate()
        db.storage._cache.invalidate(evicted._p_oid, None)
        model.assertStateOK(root)

    def write(db: ZODB.DB, _: int) -> None:
        # One writer may lose every conflict, since the winner has the new state cached.
        with contextlib.suppress(ConflictError):
            retried(db, advance, after=ClientDisconnected)

    def write_own(db: ZODB.DB, name: str, number: int) -> None:
        # Commits without conflicts, which the server pipelines with the others.
        retried(db, lambda root: root[name].update(number=number))

    def read(db: ZODB.DB, number: int) -> None:
        retried(db, partial(verify, db, number))
        # The clients share one interpreter, and readers would starve the writers.
        time.sleep(0.002)

    readers = [cluster.open(), *(node.open_read_only() for node in cluster.nodes)]
    repeaters = [
        *(Repeater(partial(write, cluster.open())) for _ in range(2)),
        *(Repeater(partial(write_own, cluster.open(), f"own-{n}")) for n in range(2)),
        *(Repeater(partial(read, db)) for db in readers),
    ]
    for change in (cluster.fail_over, cluster.switch_over, cluster.fail_over, None):
        for repeater in repeaters:
            repeater.advance(15)
        if change:
            change()
    for repeater in repeaters:
        repeater.stop()

    def values(root: Any) -> list[int]:
        return [root[name].value for name in ("obj1", "obj2", "phase")]

    final = once(cluster.open(), values)
    wait_until("no cache is stale", lambda: all(retried(db, values) == final for db in readers))


def after_forced_promotion(cluster: Cluster) -> None:
    """Clients have cached a commit that the new primary never received."""
    old, new = cluster.primary, cluster.standby

    def with_cache(name: str) -> ZODB.DB:
        return cluster.open(client=name, var=".")

    def page(root: Any) -> str:
        return root["page"]["text"]

    running, stopped = with_cache("running"), with_cache("stopped")
    put(running, page=PersistentMapping(text="kept"), other=PersistentMapping())
    cluster.wait_caught_up(new)
    new.ask("kill")
    old.ask("resume")
    retried(running, lambda root: root["page"].update(text="lost"))
    wait_until("both have cached it", lambda: retried(stopped, page) == "lost")
    stopped.close()
    assert once(running, page) == "lost"

    old.ask("kill")
    new.ask("start")
    new.ask("force-promote")
    wait_until("the running client drops its cache", lambda: retried(running, page) == "kept")
    # Later commits do not invalidate the page, and take the server past the stopped client.
    for number in range(3):
        retried(running, partial(_update_other, number))
    with contextlib.closing(with_cache("stopped")) as restarted:
        assert once(restarted, page) == "kept"
        once(restarted, lambda root: root["page"].update(text="new"))
    wait_until("the clients work together", lambda: retried(running, page) == "new")


def _update_other(number: int, root: Any) -> None:
    root["other"]["number"] = number
