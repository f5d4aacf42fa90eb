"""The command line of the differential test."""

from __future__ import annotations

import argparse
import contextlib
import logging
import re
import sys
import tempfile
from collections import Counter
from pathlib import Path
from typing import Any

from .differences import is_refused_undo_of_deletion, names_another_conflict
from .side import Error, Side
from .steps import Generator, Step

# The steps before a difference that are printed with it.
CONTEXT_STEPS = 12


def show(value: Any) -> str:
    """Shortens the padding of large records."""
    return re.sub(r"(.{3,12}?)\1{8,}", r"\1...", repr(value))[:3000]


def kind_of(step: Step, reply: Any) -> str:
    name = step[1] if step[0] in ("call", "listing") else step[0]
    if name == "commit" and step[1].undo_ids:
        name = "undo"
    if isinstance(reply, Error):
        return f"{name}:{reply.name}"
    resolved = name == "commit" and reply and reply["resolved"]
    return "commit:resolved" if resolved else name


def run(seed: int, steps: int, stock: Side, node: Side, kinds: Counter[str]) -> bool:
    generator = Generator(seed, stock)
    writes: list[str] = []
    copied: set[str] = set()
    for number in range(steps):
        step = generator.next()
        size = stock.size() if step[0] == "pack" else None
        expected = stock.run(*step)
        if size is not None and size == stock.size():
            # FileStorage abandons a pack that frees nothing or meets a dangling reference.
            continue
        if is_refused_undo_of_deletion(step, expected, stock):
            continue
        actual = node.run(*step)
        if expected != actual and not names_another_conflict(step, expected, actual, stock):
            print(*writes[-CONTEXT_STEPS:], sep="\n")
            print(f"seed {seed} differs at step {number}: {show(step)}")
            if isinstance(expected, list) and isinstance(actual, list):
                common = [item for item in expected if item in actual]
                print(f"without the {len(common)} items that both have:")
                expected, actual = ([i for i in of if i not in common] for of in (expected, actual))
            print(f"runzeo: {show(expected)}\nnode:   {show(actual)}")
            return False
        if step[0] in ("commit", "restart", "pack"):
            writes.append(f"{number}: {show(step)} -> {show(expected)}")
        generator.observe(step, expected)
        kind = kind_of(step, expected)
        kinds[kind] += 1
        # A copy reads everything, so it follows each pack, but only the first write of other kinds.
        if kind == "pack" or (step[0] in ("commit", "restart") and kind not in copied):
            copied.add(kind)
            copy = node.run("copy_out")
            if copy != stock.iterate(None, None):
                print(*writes[-CONTEXT_STEPS:], sep="\n")
                print(f"seed {seed}: the copy after step {number} differs: {show(copy)}")
                return False
            kinds["copy_out"] += 1
    return True


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m differential")
    parser.add_argument("--node", type=Path, required=True, help="the node's binary")
    parser.add_argument("--seed", type=int, default=0, help="the first seed; odd ones use msgpack")
    parser.add_argument("--runs", type=int, default=2)
    parser.add_argument("--steps", type=int, default=1000, help="steps of each run")
    parser.add_argument("--require", nargs="*", default=[], help="kinds of step that must occur")
    arguments = parser.parse_args()
    # The client logs every error reply.
    logging.disable()
    kinds: Counter[str] = Counter()
    same = True
    for seed in range(arguments.seed, arguments.seed + arguments.runs):
        encoding = "msgpack" if seed % 2 else "pickle"
        with contextlib.ExitStack() as stack:
            first, second = (Path(stack.enter_context(tempfile.TemporaryDirectory())) for _ in "12")
            stock = stack.enter_context(contextlib.closing(Side.stock(first, encoding)))
            node = Side.node(second, encoding, arguments.node)
            stack.callback(node.close)
            same &= run(seed, arguments.steps, stock, node, kinds)
    print("equal replies:", ", ".join(f"{kind} {kinds[kind]}" for kind in sorted(kinds)))
    missing = [kind for kind in arguments.require if not kinds[kind]]
    if missing:
        print("never compared:", ", ".join(missing))
    return 0 if same and not missing else 1


if __name__ == "__main__":
    sys.exit(main())
