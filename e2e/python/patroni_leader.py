"""Runs the leader election of two Patroni members, through Patroni's own etcd3 layer and without PostgreSQL.

Reads Patroni's configuration from the file in the first argument. Prints `leading` once the first member holds the
leader key; the test then causes a failover and closes standard input.
"""

from __future__ import annotations

import logging
import select
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import yaml  # type: ignore[import-untyped]
from patroni.dcs import get_dcs

TTL_S = 20
RETRY_TIMEOUT_S = 9
LOOP_WAIT_S = 1


def require(holds: object, problem: str) -> None:
    if not holds:
        raise SystemExit(problem)


def wait_until(condition: Callable[[], object], seconds: float, what: str) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        require(time.monotonic() < deadline, f"timed out waiting for {what}")
        time.sleep(0.1)


def connect(name: str) -> Any:
    config = yaml.safe_load(Path(sys.argv[1]).read_text())
    timing = {"ttl": TTL_S, "retry_timeout": RETRY_TIMEOUT_S, "loop_wait": LOOP_WAIT_S}
    return get_dcs({**config, **timing, "scope": "shop", "name": name})


def leader_key(member: Any) -> tuple[str, str, str] | None:
    """The leader's name, and the revision and lease of its key, from the cache that the member's watch maintains."""
    leader = member.get_cluster().leader
    return (leader.name, leader.version, leader.session) if leader else None


def cycle(leader: Any, rival: Any, key: object) -> None:
    """One pass of both members' HA loops. Patroni would demote PostgreSQL after any error of the leader's calls."""
    require(leader.update_leader(leader.get_cluster(), None), "the leader could not renew its key")
    for member in (leader, rival):
        require(leader_key(member) == key, f"the leader key was {key} and is {leader_key(member)}")


def main() -> None:
    logging.basicConfig(level=logging.WARNING, format="%(asctime)s %(levelname)s %(message)s")
    leader, rival = connect("first"), connect("second")
    require(leader.attempt_to_acquire_leader(), "the first member could not take the free leader key")
    wait_until(lambda: leader_key(leader) and leader_key(rival), TTL_S / 2, "both members to see the leader")
    key = leader_key(leader)
    print("leading", flush=True)
    while not select.select([sys.stdin], [], [], 0.1)[0]:
        cycle(leader, rival, key)

    # Longer than the TTL, so the key survives only if renewals reach the new primary.
    end = time.monotonic() + TTL_S + 2
    while time.monotonic() < end:
        cycle(leader, rival, key)
        time.sleep(LOOP_WAIT_S)
    require(not rival.attempt_to_acquire_leader(), "the other member took the leader key")

    # The leader stops renewing. The other member must learn of the expiry from its watch.
    wait_until(lambda: leader_key(rival) is None, 2 * TTL_S, "the leader key to expire")
    require(rival.attempt_to_acquire_leader(), "the second member could not take the expired leader key")


if __name__ == "__main__":
    main()
