"""Runs cases, each in a temporary directory with an empty standalone node."""

import argparse
import importlib
import logging
import os
import signal
import tempfile
import traceback
from pathlib import Path

from .support import Target


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--node", type=Path, required=True)
    parser.add_argument("cases", nargs="+", metavar="MODULE.FUNCTION")
    arguments = parser.parse_args()
    binary = arguments.node.resolve(strict=True)
    logging.basicConfig(level=logging.CRITICAL)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        for case in arguments.cases:
            module, function = case.split(".")
            run = getattr(importlib.import_module(f"migration.{module}"), function)
            with tempfile.TemporaryDirectory() as directory:
                os.chdir(directory)
                target = Target(binary)
                with target.cleanup:
                    run(target)
    except (Exception, KeyboardInterrupt):  # noqa: BLE001
        traceback.print_exc()
        return 1
    return 0


if __name__ == "__main__":
    # A normal exit would wait for the threads of clients that are still open.
    os._exit(main())
