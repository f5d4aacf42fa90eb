"""Usage: counter.py HOST:PORT CLIENTS SECONDS

Processes add to one BTrees.Length without retrying. Prints the totals as JSON.
"""

import json
import multiprocessing
import sys
import time
from contextlib import closing
from multiprocessing.queues import Queue
from multiprocessing.synchronize import Barrier

import transaction
import ZEO
from BTrees.Length import Length

TIMEOUT_SECONDS = 60


def add(
    address: tuple[str, int],
    seconds: float,
    ready: Barrier,
    results: "Queue[tuple[int, int, float]]",
) -> None:
    db = ZEO.DB(address)
    counter = db.open().root.counter
    commits = failures = 0
    ready.wait(TIMEOUT_SECONDS)
    began = time.monotonic()
    while time.monotonic() < began + seconds:
        try:
            counter.change(1)
            transaction.commit()
            commits += 1
        except Exception as error:  # noqa: BLE001 - an exception of any kind is a failure
            print(repr(error), file=sys.stderr)
            transaction.abort()
            failures += 1
    results.put((commits, failures, time.monotonic() - began))
    db.close()


def main() -> None:
    host, port = sys.argv[1].rsplit(":", 1)
    address, clients, seconds = (host, int(port)), int(sys.argv[2]), float(sys.argv[3])
    # The connections of this process are closed while it forks.
    with closing(ZEO.connection(address)) as connection:
        connection.root.counter = Length()
        transaction.commit()
    context = multiprocessing.get_context("fork")
    ready, results = context.Barrier(clients), context.Queue()
    for _ in range(clients):
        arguments = (address, seconds, ready, results)
        context.Process(target=add, args=arguments, daemon=True).start()
    totals = [results.get(timeout=seconds + TIMEOUT_SECONDS) for _ in range(clients)]
    commits, failures, durations = zip(*totals, strict=True)
    with closing(ZEO.connection(address)) as connection:
        value = connection.root.counter()
    report = {
        "commits": sum(commits),
        "failures": sum(failures),
        "value": value,
        "seconds": max(durations),
    }
    print(json.dumps(report))


if __name__ == "__main__":
    main()
