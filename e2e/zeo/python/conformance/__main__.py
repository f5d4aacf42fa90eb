"""The command line of `cargo xtask conformance zeo`."""

from __future__ import annotations

import argparse
import json
import multiprocessing
import os
import sys
from collections import Counter
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path

from . import runner, selection, suites
from .runner import FAILED, PASSED, SKIPPED, Result
from .starter import Starter, reserve_ports

ENCODINGS = ("pickle", "msgpack")


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="cargo xtask conformance zeo",
        description="Run the published suites of ZEO and ZODB against a standalone node. "
        "A test counts once, and passes only if it passes in every selected encoding.",
    )
    add = parser.add_argument
    add("--json", type=Path, metavar="FILE", help="write the counts to this file")
    add("--encoding", choices=ENCODINGS, help="run one encoding (default: both)")
    add("--group", action="append", choices=suites.GROUPS, metavar="GROUP",
        help=f"run this group; may be repeated: {', '.join(suites.GROUPS)}")
    add("--test", action="append", metavar="TEXT",
        help="run the tests whose name contains this text; may be repeated")
    add("--quick", action="store_true", help="run the subset that `cargo xtask test` runs")
    add("--list", action="store_true", help="list the tests and the exclusions, and run none")
    add("--workers", type=positive, default=2 * (os.cpu_count() or 1), metavar="N",
        help="tests to run at once (default: two per CPU)")
    add("--timeout", type=positive, default=300, metavar="SECONDS",
        help="time limit of each test (default: 300)")
    add("--node", type=Path, metavar="FILE", help="test this binary instead of building one")
    add("--stock", action="store_true", help="test ZEO's own server, as a baseline")
    add("--verbose", action="store_true", help="print every test with its duration")
    arguments = parser.parse_args()
    needs_node = not (arguments.stock or arguments.list)
    if needs_node and not (arguments.node and os.access(arguments.node, os.X_OK)):
        parser.error(f"--node must be an executable file, not {arguments.node}")
    if arguments.json and not arguments.json.absolute().parent.is_dir():
        parser.error(f"--json: the directory {arguments.json.parent} does not exist")
    return arguments


def select(tests: list[suites.Test], arguments: argparse.Namespace) -> list[suites.Test]:
    unused = set(selection.NEEDS_PYTHON) - {selection.exclusion(test.name) for test in tests}
    if unused:
        raise SystemExit(f"error: these exclusions match no test: {sorted(unused)}")
    return [
        test
        for test in tests
        if (not arguments.group or test.group in arguments.group)
        and (not arguments.test or any(text in test.name for text in arguments.test))
        and (not arguments.quick or selection.is_quick(test.name))
    ]


def run_encoding(encoding: str, arguments: argparse.Namespace) -> list[Result]:
    """Needs a new process, because ZEO reads ZEO_MSGPACK when it is imported."""
    os.environ.pop("ZEO_MSGPACK", None)
    if encoding == "msgpack":
        os.environ["ZEO_MSGPACK"] = "1"
    starter = Starter((arguments.node or Path()).absolute())
    reserve_ports()
    if not arguments.stock:
        starter.install()
    selected = select(suites.collect(), arguments)
    tests = [test for test in selected if not selection.exclusion(test.name)]
    print(f"{encoding}: {len(tests)} tests; {len(selected) - len(tests)} more need Python inside "
          "the server (see --list)", flush=True)
    if not tests:
        raise SystemExit("error: no test to run matches the selection")
    for test in tests:
        if test.name in selection.UNSUPPORTED_SECTIONS and not arguments.stock:
            test.drop_examples_from(selection.UNSUPPORTED_SECTIONS[test.name][0])
            print(describe_unsupported(test.name), flush=True)
    results = []
    for result in runner.run(tests, starter, arguments.workers, arguments.timeout):
        results.append(result)
        if arguments.verbose or result.outcome != PASSED:
            print(f"{result.outcome} {result.name} ({encoding}, {result.seconds:.1f} s)")
        elif len(results) % 50 == 0:
            print(f"{encoding}: {len(results)} of {len(tests)}")
        if result.details:
            print(result.details)
        sys.stdout.flush()
    print(f"{encoding}: {describe(count(results))}", flush=True)
    client_only = [r.name for r in results if r.outcome == PASSED and not r.used_node]
    if client_only and not arguments.stock:
        print(f"{len(client_only)} of these start no server: {', '.join(client_only)}", flush=True)
    return results


def count(results: list[Result]) -> dict[str, int]:
    """Counts each test once, with its worst outcome."""
    worst = {}
    for outcome in (PASSED, SKIPPED, FAILED):
        worst.update({result.name: outcome for result in results if result.outcome == outcome})
    counts = Counter(worst.values())
    return {outcome: counts[outcome] for outcome in (PASSED, FAILED, SKIPPED)}


def describe(counts: dict[str, int]) -> str:
    return ", ".join(f"{number} {outcome}" for outcome, number in counts.items())


def describe_unsupported(name: str) -> str:
    heading, reason = selection.UNSUPPORTED_SECTIONS[name]
    return f'not run: the section "{heading}" of {name}: {reason}'


def list_tests(arguments: argparse.Namespace) -> None:
    excluded: Counter[str] = Counter()
    for test in select(suites.collect(), arguments):
        if pattern := selection.exclusion(test.name):
            excluded[pattern] += 1
        else:
            print(test.name)
    for pattern, number in excluded.items():
        print(f"not run: {pattern} ({number}): {selection.NEEDS_PYTHON[pattern]}")
    for name in selection.UNSUPPORTED_SECTIONS:
        print(describe_unsupported(name))


def main() -> int:
    arguments = parse_arguments()
    if arguments.list:
        list_tests(arguments)
        return 0
    results, reruns = [], []
    for encoding in [arguments.encoding] if arguments.encoding else ENCODINGS:
        with ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as process:
            of_encoding = process.submit(run_encoding, encoding, arguments).result()
        results += of_encoding
        reruns += [
            f"cargo xtask conformance zeo --encoding {encoding} --test {result.name}"
            for result in of_encoding
            if result.outcome == FAILED
        ]
    counts = count(results)
    if arguments.json:
        arguments.json.write_text(json.dumps(counts) + "\n")
    print("\n".join([*reruns, f"total: {describe(counts)}"]))
    return 1 if counts[FAILED] else 0


if __name__ == "__main__":
    sys.exit(main())
