"""Usage: reader.py HOST:PORT

A stock read-only client with default settings follows the number that `writer.py` increments, until
it is killed. Whenever it reads another number, it prints the time in microseconds since the Unix
epoch, and that number; after an error, `failed`.
"""

import sys
import time

import transaction
import ZEO
from transaction.interfaces import TransientError


def main() -> None:
    host, port = sys.argv[1].rsplit(":", 1)
    root = ZEO.connection((host, int(port)), read_only=True).root()
    previous = None
    while True:
        time.sleep(0.01)
        try:
            transaction.begin()
            number = root.get("number", 0)
        except TransientError:
            print(time.time_ns() // 1000, "failed", flush=True)
            continue
        if number != previous:
            print(time.time_ns() // 1000, number, flush=True)
        previous = number


if __name__ == "__main__":
    main()
