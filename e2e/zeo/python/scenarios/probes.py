"""The field case about connections that never complete a handshake."""

from __future__ import annotations

import http.client
import re
import socket

from .cluster import Cluster, Node
from .support import put, wait_until

METRIC = "standby_zeo_connections_without_handshake_total"
PROBES = 50


def counted_and_not_logged(cluster: Cluster) -> None:
    put(cluster.open(), started=True)
    cluster.wait_caught_up(cluster.standby)
    _probe(cluster.primary, cluster.primary.read_write)
    _probe(cluster.standby, cluster.standby.read_only)


def _probe(node: Node, address: tuple[str, int]) -> None:
    counted, log = _count(node), node.ask("log")
    for number in range(PROBES):
        with socket.create_connection(address, timeout=30) as probe:
            if number % 2:
                assert probe.recv(6), "no greeting"
    wait_until("every probe is counted", lambda: _count(node) == counted + PROBES)
    # A busy machine may cause a warning of its own, but not one for each probe.
    logged = node.ask("log").removeprefix(log).splitlines()
    assert len(logged) < 5, logged


def _count(node: Node) -> int:
    connection = http.client.HTTPConnection(node.ask("describe")["probe"], timeout=30)
    connection.request("GET", "/metrics")
    metrics = connection.getresponse().read().decode()
    match = re.search(rf"^{METRIC} (\d+)", metrics, re.MULTILINE)
    assert match, f"no {METRIC} in {metrics}"
    return int(match[1])
