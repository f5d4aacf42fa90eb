"""One address that leads to the current primary, as the read-write Service does."""

from __future__ import annotations

import socket
import threading
from collections.abc import Callable
from contextlib import suppress

Address = tuple[str, int]


def start_service(target: Callable[[], Address]) -> Address:
    """Forwards each connection to `target()`, or closes it if that refuses."""
    listener = socket.create_server(("127.0.0.1", 0))

    def accept() -> None:
        while True:
            _spawn(_forward, listener.accept()[0], target())

    _spawn(accept)
    return listener.getsockname()


def _forward(client: socket.socket, target: Address) -> None:
    with client, suppress(OSError), socket.create_connection(target) as server:
        for end in (client, server):
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        requests = _spawn(_copy, client, server)
        _copy(server, client)
        requests.join()


def _copy(source: socket.socket, sink: socket.socket) -> None:
    with suppress(OSError):
        while data := source.recv(1 << 16):
            sink.sendall(data)
    with suppress(OSError):
        sink.shutdown(socket.SHUT_RDWR)


def _spawn(function: Callable[..., None], *arguments: object) -> threading.Thread:
    thread = threading.Thread(target=function, args=arguments, daemon=True)
    thread.start()
    return thread
