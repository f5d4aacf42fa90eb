"""The replacement for `start_zeo_server`, the only part of the suites that is changed."""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

import servers
from servers import Address

from .translate import NodeConfig, translate


class Starter:
    """Starts nodes for the one test that a process runs."""

    def __init__(self, binary: Path) -> None:
        self.binary = binary
        # Set for each test: receives the nodes' log and the data of mapping storages.
        self.directory = Path()
        self.starts = 0
        # Collected rather than raised, because tests stop servers where they expect no error.
        self.errors: list[str] = []
        self._imported: dict[Path, int] = {}

    def install(self) -> None:
        """Must be called before the test modules are imported, since some bind these names."""
        import ZEO._forker
        import ZEO.tests.forker

        ZEO._forker.start_zeo_server = ZEO.tests.forker.start_zeo_server = self.start

    def start(
        self,
        storage_conf: str | None = None,
        zeo_conf: Any = None,
        port: int | str | None = None,
        keep: bool = False,
        path: str | None = "Data.fs",
        protocol: bytes | None = None,
        blob_dir: str | None = None,
        *,
        log: str | None = None,
        **_process_options: Any,
    ) -> tuple[Address, Callable[..., None]]:
        from ZEO._forker import ZEOConfig

        if protocol is not None:
            raise NotImplementedError(f"a node does not speak protocol {protocol!r}")
        storage = storage_conf or f"<filestorage>\npath {path}\n</filestorage>"
        if blob_dir:
            storage = f"<blobstorage>\nblob-dir {blob_dir}\n{storage}\n</blobstorage>"
        if zeo_conf is None or isinstance(zeo_conf, dict):
            address = port if isinstance(port, str) else ("127.0.0.1", port or 0)
            zeo_conf = ZEOConfig(address, log=log, **(zeo_conf or {}))
        config = translate(f"{zeo_conf}\n{storage}", bool(os.environ.get("ZEO_MSGPACK")))
        return self._start(config, keep)

    def _start(self, config: NodeConfig, keep: bool) -> tuple[Address, Callable[..., None]]:
        address = config.address
        if not isinstance(address, str) and address[1] == 0:
            address = (address[0], servers.reserve_port())
        data_dir = self._data_dir(config)
        log = self.directory / "node.log"
        running = [servers.start_node(self.binary, data_dir, address, config.flags(), log)]
        self.starts += 1

        def stop(_timeout: float | None = None) -> None:
            if not running:
                return
            try:
                running.pop().stop()
            except RuntimeError as error:
                self.errors.append(str(error))
            if not keep:
                shutil.rmtree(data_dir, ignore_errors=True)

        return address, stop

    def _data_dir(self, config: NodeConfig) -> Path:
        file = config.data_file
        if file is None:
            return Path(tempfile.mkdtemp(dir=self.directory))
        data_dir = file.with_name(f"{file.name}.node")
        # A node never writes the file, so a new one is what the test wants to be served.
        replaced = file.exists() and self._imported.get(file) != _version(file)
        if config.create or replaced:
            shutil.rmtree(data_dir, ignore_errors=True)
        if replaced and not config.create:
            command = [str(self.binary), "import", f"--data-dir={data_dir}", str(file)]
            subprocess.run(command, check=True, timeout=servers.START_TIMEOUT_S)
            self._imported[file] = _version(file)
        return data_dir


def reserve_ports() -> None:
    """Replaces `get_port`, which probes random ports that may belong to a concurrent test."""
    import ZEO.tests.forker

    ZEO.tests.forker.get_port = lambda _test=None: servers.reserve_port()


def _version(file: Path) -> int:
    return file.stat().st_mtime_ns
