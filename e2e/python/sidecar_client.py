"""Writes through `localhost` with a client that has default settings, and logs each outcome.

Usage: sidecar_client.py etcd|zeo PORT TLS_DIRECTORY
"""

import logging
import ssl
import sys
import time
from collections.abc import Callable

PAUSE_SECONDS = 0.01


def etcd_writer(port: int, tls: str) -> Callable[[], object]:
    import etcd3

    client = etcd3.client(
        host="localhost",
        port=port,
        ca_cert=f"{tls}/ca.crt",
        cert_cert=f"{tls}/tls.crt",
        cert_key=f"{tls}/tls.key",
    )
    return lambda: client.put("time", str(time.time()))


def zeo_writer(port: int, tls: str) -> Callable[[], object]:
    import ZEO

    context = ssl.create_default_context(cafile=f"{tls}/ca.crt")
    context.load_cert_chain(f"{tls}/tls.crt", f"{tls}/tls.key")
    db = ZEO.DB(("localhost", port), ssl=context, ssl_server_hostname="localhost")

    def write() -> None:
        with db.transaction() as connection:
            connection.root.time = time.time()

    return write


def main() -> None:
    interface, port, tls = sys.argv[1:]
    # The errors that matter are raised, and a traceback would bury the outcomes.
    logging.disable()
    write = {"etcd": etcd_writer, "zeo": zeo_writer}[interface](int(port), tls)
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
