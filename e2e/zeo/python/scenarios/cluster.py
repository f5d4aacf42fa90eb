"""The nodes of a scenario. The driver executes each line that is written to standard output."""

from __future__ import annotations

import json
import re
import sys
import tempfile
from importlib.metadata import version
from pathlib import Path
from typing import Any

import ZODB
from ZEO.ClientStorage import ClientStorage

from .service import start_service
from .support import wait_until


class Node:
    def __init__(self, number: int) -> None:
        self.number = number
        description = self.ask("describe")
        self.read_write = _address(description["read_write"])
        self.read_only = _address(description["read_only"])
        self.data_dir = Path(description["data_dir"])

    def ask(self, command: str) -> Any:
        return _ask(f"{command} {self.number}")

    def process_counter(self, file: str, name: str) -> int:
        """A field of /proc/PID/io or /proc/PID/status, in bytes."""
        text = Path(f"/proc/{self.ask('describe')['pid']}/{file}").read_text()
        match = re.search(rf"^{name}:\s+(\d+)( kB)?", text, re.MULTILINE)
        assert match, f"no {name} in {text}"
        return int(match[1]) * (1024 if match[2] else 1)

    def open_read_only(self, **options: Any) -> ZODB.DB:
        return open_database([self.read_only], **{"read_only": True, **options})


class Cluster:
    """Starts with the first node as primary and the second as synchronous standby."""

    def __init__(self) -> None:
        self.nodes = [Node(number) for number in range(_ask("count 0"))]
        self.primary = self.nodes[0]
        self.standby = self.nodes[min(1, len(self.nodes) - 1)]
        self._addresses = [node.read_write for node in self.nodes]
        # With several addresses, ZEO 5.2 can adopt a connection attempt that it has already closed,
        # and then never notices its loss. The manual therefore asks for one address.
        if version("ZEO").startswith("5."):
            self._addresses = [start_service(lambda: self.primary.read_write)]

    def open(self, **options: Any) -> ZODB.DB:
        """A read-write client. ZEO 6 knows the address of every node, and ZEO 5 only one."""
        return open_database(self._addresses, **options)

    def fail_over(self) -> None:
        """Kills the primary, promotes the standby, and restarts the former as the new standby."""
        self.primary.ask("kill")
        self.standby.ask("promote")
        self.primary.ask("start")
        self._swap()

    def switch_over(self) -> None:
        self.primary.ask("step-down")
        self.standby.ask("promote")
        self._swap()

    def _swap(self) -> None:
        self.primary, self.standby = self.standby, self.primary
        self.standby.ask("pair")

    def wait_caught_up(self, node: Node) -> None:
        committed = self.primary.ask("report")["commit_index"]
        wait_until(
            f"node {node.number} has applied entry {committed}",
            lambda: node.ask("report")["applied_index"] >= committed,
        )


def open_database(addresses: list[tuple[str, int]], **options: Any) -> ZODB.DB:
    return ZODB.DB(ClientStorage(addresses, blob_dir=tempfile.mkdtemp(dir="."), **options))


def _ask(line: str) -> Any:
    print(line, flush=True)
    return json.loads(sys.stdin.readline())


def _address(text: str) -> tuple[str, int]:
    host, port = text.split(":")
    return host, int(port)
