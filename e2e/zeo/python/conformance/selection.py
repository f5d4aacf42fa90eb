"""The tests that cannot run against a node, and the quick subset. Names are shell patterns."""

from __future__ import annotations

from fnmatch import fnmatchcase

# Tests that need Python inside the server, each with the reason.
NEEDS_PYTHON = {
    "wrapped/FileStorageHexTests.*": "wraps the server's storage in the Python class HexStorage",
    "wrapped/FileStorageClientHexTests.*": "wraps the server's storage in ServerHexStorage",
    "wrapped/FileStorageLoadDelayedTests.*": "wraps the server's storage in LoadDelayedStorage",
    "wrapped/DemoStorageTests.*": "wraps the server's storage in DemoStorage",
    "doctests/zeo-fan-out.test": "the server's storage is a ClientStorage",
    "doctests/protocols.test": "patches the server's module to announce protocol 4",
    "doctests/dynamic_server_ports.test": "receives the server's Python events",
    "doctests/getInvalidationsAfterServerRestart": "calls the StorageServer class directly",
    "doctests/multiple_storages_invalidation_queue_is_not_insane": (
        "calls the StorageServer class directly"
    ),
    "doctests/runzeo_without_configfile": "runs the runzeo script",
    "doctests/runzeo_logrotate_on_sigusr2": "runs the runzeo script",
    "doctests/zdoptions.test": "tests the option parser of runzeo",
    "conflict/ClientSideConflictResolutionTests.test_server_side": (
        "calls the StorageServer class directly"
    ),
    "rpc/ClientAuthTests.test_passing_credentials": "patches the server's register method",
    "rpc/SyncTests.test_server_sync": "patches the server's ping method",
    "ssl/SSLConfigTest.test_ssl_pw": "the server calls a Python function for the key's password",
}

# The one part of a test that a node cannot pass: the heading of a doctest's last section, and the
# reason. The examples before that heading run.
UNSUPPORTED_SECTIONS = {
    "doctests/nagios.rst": ("Multi-storage servers", "a cluster serves one storage"),
}

# Short tests from every area, which together take about half a minute in both encodings.
QUICK = (
    "basic/*.checkInterfaceFromRemoteStorage",
    "basic/*.checkCommitLockVote*",
    "basic/*.checkIteratorGCProtocol",
    "basic/*.testBasics",
    "basic/*.testPackOnlyOneObject",
    "basic/*.testTransactionExtensionFromIterator",
    "basic/*.testTwoObjectUndoAtOnce",
    "basic/*.testUndoConflictResolution",
    "basic/*.testUndoUnresolvable",
    "blob/*.checkLoadBlob",
    "blob-suite*/*.testRedo",
    "blob-suite-shared/blob_transaction.txt",
    "blob-suite-shared/savepoint_cleanup",
    "conflict/ClientConflictResolutionTests.*",
    "connection/FileStorage*.checkReadOnlyFallbackReadOnlyServer",
    "doctests/IExternalGC.test",
    "doctests/client_labels",
    "doctests/invalidat*_error",
    "doctests/invalidation-age.txt",
    "doctests/nagios.rst",
    "doctests/test_ru*",
    "doctests/unix_domain_sockets",
    "extra/*",
    "invq/*",
    "recovery/*.testSimpleRecovery",
    "rpc/*.checkExceptionLogsAtError",
    "ssl/FileStorageSSLTests.checkLargeUpdate",
    "timeout/FileStorage*.checkTimeout",
)


def exclusion(name: str) -> str | None:
    """The pattern of NEEDS_PYTHON that matches a test."""
    return next((pattern for pattern in NEEDS_PYTHON if fnmatchcase(name, pattern)), None)


def is_quick(name: str) -> bool:
    return any(fnmatchcase(name, pattern) for pattern in QUICK)
