"""Writes through `db-relay` with a ZEO client that has default settings, and logs each outcome.

Usage: relay_client.py PORT TLS_DIRECTORY
"""

import logging
import ssl
import sys
import time
from collections.abc import Callable

SERVER = "db-relay"
PAUSE_SECONDS = 0.01


def zeo_writer(port: int, tls: str) -> Callable[[], object]:
    import ZEO

    context = ssl.create_default_context(cafile=f"{tls}/ca.crt")
    context.load_cert_chain(f"{tls}/tls.crt", f"{tls}/tls.key")
    db = ZEO.DB((SERVER, port), ssl=context)

    def write() -> None:
        with db.transaction() as connection:
            connection.root.time = time.time()

    return write


def main() -> None:
    port, tls = sys.argv[1:]
    # The errors that matter are raised, and a traceback would bury the outcomes.
    logging.disable()
    write = zeo_writer(int(port), tls)
    while True:
        try:
            write()
            outcome = f"ok {time.time_ns() // 1_000}"
        except Exception as error:  # noqa: BLE001
            outcome = f"failed {error!r}".replace("\n", " ")
        sys.stderr.write(outcome + "\n")
        time.sleep(PAUSE_SECONDS)


if __name__ == "__main__":
    main()
