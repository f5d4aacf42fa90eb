"""Runs one scenario: python -m scenarios MODULE.FUNCTION"""

import faulthandler
import importlib
import logging
import os
import signal
import sys
import traceback

from .cluster import Cluster

# Before the driver's timeout, so that a hang shows where each thread waits.
DUMP_THREADS_AFTER_S = 500


def main() -> int:
    logging.basicConfig(level=logging.CRITICAL)
    faulthandler.dump_traceback_later(DUMP_THREADS_AFTER_S, exit=True)
    faulthandler.register(signal.SIGUSR1)
    module, function = sys.argv[1].split(".")
    try:
        getattr(importlib.import_module(f"scenarios.{module}"), function)(Cluster())
    except Exception:  # noqa: BLE001
        traceback.print_exc()
        return 1
    return 0


if __name__ == "__main__":
    # A normal exit would wait for the threads of clients that are still open.
    os._exit(main())
