"""Usage: writer.py HOST:PORT

A stock client with default settings increments a number until it is killed. After each attempt it
prints the time in microseconds since the Unix epoch, and the number or `failed`.
"""

import sys
import time

import transaction
import ZEO
from transaction.interfaces import TransientError


def main() -> None:
    host, port = sys.argv[1].rsplit(":", 1)
    root = ZEO.connection((host, int(port))).root()
    while True:
        try:
            number = root["number"] = root.get("number", 0) + 1
            transaction.commit()
        except TransientError:
            transaction.abort()
            print(time.time_ns() // 1000, "failed", flush=True)
            continue
        print(time.time_ns() // 1000, number, flush=True)


if __name__ == "__main__":
    main()
