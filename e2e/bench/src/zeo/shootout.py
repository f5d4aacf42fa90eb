"""Usage: shootout.py TARGET add|update|cold|prefetch CLIENTS OBJECTS SECONDS

Runs one of zodbshootout's kinds of load on zeo://HOST:PORT or on a PostgreSQL DSN.
A path after the port is the directory of the certificates for mutual TLS.
Prints a line once the clients are ready, starts them on a line of input, and prints
the totals as JSON. The clients stay connected until this process exits.
"""

import json
import math
import multiprocessing
import os
import ssl
import sys
import time
from collections.abc import Callable
from contextlib import closing
from multiprocessing.connection import Connection
from typing import Any
from urllib.parse import urlsplit

import transaction
import ZEO
import ZODB
from persistent import Persistent
from persistent.list import PersistentList
from relstorage.adapters.postgresql import PostgreSQLAdapter
from relstorage.options import Options
from relstorage.storage import RelStorage

TIMEOUT_SECONDS = 120
PAYLOAD_BYTES = 300
# A name in the certificate of the first node.
PRIMARY = "node-0"
# The objects of a reading transaction: enough to hide the cost of emptying the caches.
COLD_OBJECTS = 200
READING_LOADS = ("cold", "prefetch")


class Item(Persistent):
    def __init__(self) -> None:
        self.payload = os.urandom(PAYLOAD_BYTES)
        self.updates = 0


def open_database(target: str, load: str) -> ZODB.DB:
    parts = urlsplit(target)
    if parts.scheme == "zeo":
        context = None
        if tls := parts.path:
            context = ssl.create_default_context(cafile=f"{tls}/ca.crt")
            context.load_cert_chain(f"{tls}/tls.crt", f"{tls}/tls.key")
        name = PRIMARY if context else None
        return ZEO.DB(
            (parts.hostname, parts.port), ssl=context, ssl_server_hostname=name
        )
    options = Options(keep_history=True)
    # RelStorage needs this cache to prefetch, so `prefetch` empties it instead.
    if load == "cold":
        options.cache_local_mb = 0
    adapter = PostgreSQLAdapter(dsn=target, options=options)
    return ZODB.DB(RelStorage(adapter, options=options))


def add(items: PersistentList) -> None:
    items[:] = [Item() for _ in range(len(items))]


def update(items: PersistentList) -> None:
    for item in items:
        item.updates += 1


def cold(items: PersistentList, prefetches: bool = False) -> None:
    connection = items._p_jar
    connection.cacheMinimize()
    storage = connection.db().storage
    if not isinstance(storage, RelStorage):
        storage._cache.clear()
    elif prefetches:
        storage._cache.clear(load_persistent=False)
    if prefetches:
        # Given the persistent list itself, ZODB would fetch only that.
        connection.prefetch(*items)
    for item in items:
        if item._p_status != "ghost" or len(item.payload) != PAYLOAD_BYTES:
            raise RuntimeError("an object was cached, or has the wrong content")


def prefetch(items: PersistentList) -> None:
    cold(items, prefetches=True)


LOADS: dict[str, Callable[[PersistentList], None]] = {
    "add": add,
    "update": update,
    "cold": cold,
    "prefetch": prefetch,
}


def client(target: str, load: str, number: int, parent: Connection) -> None:
    items = open_database(target, load).open().root.shootout[number]

    def transact() -> float:
        began = time.monotonic()
        with transaction.manager:
            LOADS[load](items)
        return time.monotonic() - began

    parent.send(transact())
    deadline = receive(parent)
    latencies = [transact()]
    while time.monotonic() < deadline:
        latencies.append(transact())
    parent.send(latencies)
    process = multiprocessing.parent_process()
    if process:
        process.join(TIMEOUT_SECONDS)


def receive(pipe: Connection, seconds: float = 0) -> Any:
    if not pipe.poll(seconds + TIMEOUT_SECONDS):
        raise TimeoutError("a process of the load generator does not respond")
    return pipe.recv()


def main() -> None:
    target, load = sys.argv[1:3]
    clients, seconds = int(sys.argv[3]), float(sys.argv[5])
    objects = COLD_OBJECTS if load in READING_LOADS else int(sys.argv[4])
    # The connections of this process are closed while it forks.
    with closing(open_database(target, load)) as db, db.transaction() as connection:
        connection.root.shootout = [
            PersistentList([Item() for _ in range(objects)]) for _ in range(clients)
        ]
    context, pipes = multiprocessing.get_context("fork"), []
    for number in range(clients):
        ours, theirs = context.Pipe()
        arguments = (target, load, number, theirs)
        context.Process(target=client, args=arguments, daemon=True).start()
        theirs.close()
        receive(ours)
        pipes.append(ours)
    print("ready", flush=True)
    sys.stdin.readline()
    began = time.monotonic()
    for pipe in pipes:
        pipe.send(began + seconds)
    latencies = sorted(each for pipe in pipes for each in receive(pipe, seconds))
    total = len(latencies) * objects
    report = {"objects": total, "perSecond": total / (time.monotonic() - began)}
    for percent in (50, 99):
        rank = math.ceil(len(latencies) * percent / 100)
        report[f"p{percent}Ms"] = latencies[rank - 1] * 1000
    print(json.dumps(report), flush=True)
    sys.stdin.read()


if __name__ == "__main__":
    main()
