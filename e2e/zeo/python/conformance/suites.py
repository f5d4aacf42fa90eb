"""Collects the published tests and names them GROUP/TEST."""

from __future__ import annotations

import doctest
import importlib
import unittest
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

# The modules of ZEO.tests that start a server. The others are unit tests of ZEO's own classes.
MODULES = (
    "testZEO",
    "testConnection",
    "testssl",
    "testConfig",
    "test_client_credentials",
    "test_client_side_conflict_resolution",
    "test_sync",
)

# Classes that testZEO defines but leaves out of its own run, to save time.
UNLISTED_CLASSES = (
    "FileStorageTests",
    "FileStorageHexTests",
    "FileStorageClientHexTests",
    "DemoStorageTests",
)

# The group of each test class, or of each layer where the class does not determine it.
GROUPS = {
    "basic": ["FileStorageTests"],
    "mapping": ["MappingStorageTests"],
    "conflict": ["ClientConflictResolutionTests", "ClientSideConflictResolutionTests"],
    "recovery": ["FileStorageRecoveryTests"],
    "extra": ["ExtraTests"],
    "rpc": ["ZRPCConnectionTests", "MultiprocessingTests", "ClientAuthTests", "SyncTests"],
    "config": ["ZEOConfigTest"],
    "connection": ["FileStorageConnectionTests", "MappingStorageConnectionTests"],
    "reconnection": ["FileStorageReconnectionTests"],
    "invq": ["FileStorageInvqTests"],
    "timeout": ["FileStorageTimeoutTests", "MappingStorageTimeoutTests"],
    "blob": ["BlobAdaptedFileStorageTests"],
    "blob-shared": ["BlobWritableCacheTests"],
    "blob-suite": ["ClientStorageNonSharedBlobsBlobTests"],
    "blob-suite-shared": ["ClientStorageSharedBlobsBlobTests"],
    "ssl": ["FileStorageSSLTests", "SSLConnectionTests", "SSLConfigTest"],
    "wrapped": [*UNLISTED_CLASSES[1:], "FileStorageLoadDelayedTests"],
    "doctests": ["DocTestCase", "DocFileCase"],
}

# Unit tests with mocks in place of a server and its client, and a placeholder without assertions.
UNIT_TEST_CLASSES = (
    "Test_convenience_functions",
    "SSLConfigTestMockiavellian",
    "AAAA_Test_Runner_Hack",
)


@dataclass
class Test:
    name: str
    case: unittest.TestCase
    # A zope.testrunner layer, whose hooks run around the test.
    layer: Any

    @property
    def group(self) -> str:
        return self.name.partition("/")[0]

    @property
    def is_long(self) -> bool:
        """Whether it has ZODB's `long_test` mark."""
        return getattr(self.case, "level", 1) > 1

    def drop_examples_from(self, heading: str) -> None:
        """Ends a doctest before a heading."""
        test = vars(self.case)["_dt_test"]
        line = test.docstring.splitlines().index(heading)
        test.examples = [example for example in test.examples if example.lineno < line]


def collect() -> list[Test]:
    groups = {name: group for group, names in GROUPS.items() for name in names}
    tests = []
    for case, layer in _flatten(_published_suite(), None):
        class_name = type(case).__name__
        if class_name in UNIT_TEST_CLASSES:
            continue
        # An unknown class raises KeyError, so that a new release cannot add tests unnoticed.
        group = groups.get(getattr(layer, "__name__", "")) or groups[class_name]
        tests.append(Test(f"{group}/{_short_name(case)}", case, layer))
    if len({test.name for test in tests}) != len(tests):
        raise RuntimeError("two tests have the same name")
    return tests


def _published_suite() -> unittest.TestSuite:
    from ZEO.tests import testZEO

    suite = unittest.TestSuite()
    for name in MODULES:
        module = importlib.import_module(f"ZEO.tests.{name}")
        if hasattr(module, "test_suite"):
            suite.addTest(module.test_suite())
        else:
            suite.addTest(unittest.defaultTestLoader.loadTestsFromModule(module))
    for test_class in [*(getattr(testZEO, name) for name in UNLISTED_CLASSES), _extra_tests()]:
        for prefix in ("check", "test"):
            loader = unittest.TestLoader()
            loader.testMethodPrefix = prefix
            suite.addTest(loader.loadTestsFromTestCase(test_class))
    return suite


def _extra_tests() -> type:
    """The storage tests of ZODB that ZEO does not run against its own server."""
    from ZEO.tests.testZEO import FileStorageTests, GenericTestBase
    from ZODB.tests.HistoryStorage import HistoryStorage
    from ZODB.tests.IteratorStorage import ExtendedIteratorStorage
    from ZODB.tests.PersistentStorage import PersistentStorage

    bases = (GenericTestBase, HistoryStorage, ExtendedIteratorStorage, PersistentStorage)
    methods = {"getConfig": FileStorageTests.getConfig, "open": FileStorageTests.open}
    return type("ExtraTests", bases, methods)


def _flatten(suite: Any, layer: Any) -> Iterator[tuple[unittest.TestCase, Any]]:
    layer = getattr(suite, "layer", layer)
    if isinstance(suite, unittest.TestSuite):
        for child in suite:
            yield from _flatten(child, layer)
    else:
        yield suite, layer


def _short_name(case: unittest.TestCase) -> str:
    if isinstance(case, doctest.DocFileCase):
        return Path(repr(case)).name
    parts = case.id().split(".")
    return parts[-1] if isinstance(case, doctest.DocTestCase) else ".".join(parts[-2:])
