"""Starts and stops server processes on loopback: a standalone node, or stock runzeo."""

from __future__ import annotations

import socket
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path

Address = tuple[str, int] | str

START_TIMEOUT_S = 60
STOP_TIMEOUT_S = 20
# The smallest size: a node preallocates its log segments at every start.
LOG_SEGMENT_BYTES = 4 << 20

_reservations: list[socket.socket] = []


def reserve_port() -> int:
    """Returns a port that no other process is given for as long as this one runs.

    The socket is bound but never listens. Connections are refused until a server binds the same
    port with SO_REUSEADDR, and a server that restarts finds its port free.
    """
    holder = socket.socket()
    holder.bind(("127.0.0.1", 0))
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    _reservations.append(holder)
    return holder.getsockname()[1]


class Server:
    """A server process that accepts connections."""

    def __init__(self, command: Sequence[str], address: Address, log: Path) -> None:
        self.address = address
        with log.open("ab") as output:
            self._process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=output, stderr=output
            )
        deadline = time.monotonic() + START_TIMEOUT_S
        while not _accepts(address):
            if self._process.poll() is not None or time.monotonic() > deadline:
                self._process.kill()
                raise RuntimeError(
                    f"{command} did not start (status {self._process.wait()}):\n"
                    + log.read_text(errors="replace")[-2000:]
                )
            time.sleep(0.005)

    def stop(self, *, retries: int = 0) -> None:
        """Sends SIGTERM, and raises unless the server ran until now and exits cleanly."""
        if self._process.poll() is not None:
            raise RuntimeError(f"the server exited by itself with status {self._process.wait()}")
        self._process.terminate()
        try:
            status = self._process.wait(STOP_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            if retries > 0:
                return self.stop(retries=retries - 1)
            self._process.kill()
            self._process.wait()
            raise RuntimeError(f"the server ignored SIGTERM for {STOP_TIMEOUT_S} s") from None
        if status != 0:
            raise RuntimeError(f"the server exited with status {status} after SIGTERM")


def start_node(
    binary: Path, data_dir: Path, address: Address, flags: Sequence[str], log: Path
) -> Server:
    listen = str(Path(address).absolute()) if isinstance(address, str) else "{}:{}".format(*address)
    command = [
        str(binary),
        "--standalone",
        "--interface=zeo",
        f"--data-dir={data_dir}",
        f"--client-listen={listen}",
        f"--log-segment-bytes={LOG_SEGMENT_BYTES}",
        *flags,
    ]
    return Server(command, address, log)


def _accepts(address: Address) -> bool:
    with socket.socket(socket.AF_UNIX if isinstance(address, str) else socket.AF_INET) as probe:
        probe.settimeout(1)
        return probe.connect_ex(address) == 0
