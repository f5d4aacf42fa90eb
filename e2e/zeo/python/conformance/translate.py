"""Translates a runzeo configuration into the flags of a node."""

from __future__ import annotations

import io
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from servers import Address
from ZConfig import datatypes, schemaless

DEFAULTS: dict[str, str | None] = {
    # As in runzeo.
    "blobs": "false",
    "invalidation-queue-size": "100",
    # runzeo imports the application's classes to learn which cannot merge an undo with later
    # changes. A flag says so; otherwise the client tries, and raises ConflictError, not UndoError.
    "undo-unresolvable": "persistent.*,ZODB.tests.MinPO.*,ZODB.tests.ConflictResolution.PCounter2",
}


class UntranslatableError(Exception):
    """The configuration has a setting without an equivalent, which is never ignored."""


@dataclass
class NodeConfig:
    address: Address = ("127.0.0.1", 0)
    # The file of a FileStorage; None for a MappingStorage, which starts empty every time.
    data_file: Path | None = None
    create: bool = False
    settings: dict[str, str | None] = field(default_factory=DEFAULTS.copy)

    def flags(self) -> list[str]:
        return [
            f"--zeo-{name}" if value is None else f"--zeo-{name}={value}"
            for name, value in self.settings.items()
        ]


def translate(text: str, msgpack: bool) -> NodeConfig:
    """`msgpack` is the encoding unless the configuration names one, as with ZEO_MSGPACK."""
    config = NodeConfig()
    config.settings["encoding"] = _encoding(msgpack)
    storages = []
    for section in schemaless.loadConfigFile(io.StringIO(text)).sections:
        if section.type == "zeo":
            _server(section, config)
        elif section.type == "eventlog":
            (logfile,) = section.sections
            config.settings["log-file"] = _absolute(_values(logfile)["path"])
        else:
            storages.append(section)
    if len(storages) != 1:
        raise UntranslatableError(f"{len(storages)} storages in one server")
    config.settings["storage"] = storages[0].name or "1"
    _storage(storages[0], config)
    return config


def _server(section: Any, config: NodeConfig) -> None:
    for key, value in _values(section).items():
        if key == "address":
            host, colon, port = value.rpartition(":")
            config.address = (host, int(port)) if colon else value
        elif key == "read-only":
            _read_only(value, config)
        elif key == "msgpack":
            config.settings["encoding"] = _encoding(datatypes.asBoolean(value))
        elif key == "invalidation-queue-size":
            config.settings[key] = value
        elif key in ("invalidation-age", "transaction-timeout"):
            config.settings[key] = f"{value}s"
        elif key != "client-conflict-resolution":  # A node always delegates to the client.
            raise UntranslatableError(f"the server setting {key}")
    tls_flags = {"certificate": "tls-cert", "key": "tls-key", "authenticate": "tls-ca"}
    for ssl in section.sections:
        for key, value in _values(ssl).items():
            if key not in tls_flags:
                raise UntranslatableError(f"the TLS setting {key}")
            config.settings[tls_flags[key]] = value


def _storage(section: Any, config: NodeConfig) -> None:
    if section.type not in ("blobstorage", "filestorage", "mappingstorage"):
        raise UntranslatableError(f"the storage {section.type}")
    for key, value in _values(section).items():
        if key == "path":
            config.data_file = Path(value).absolute()
        elif key == "create":
            config.create = datatypes.asBoolean(value)
        elif key == "read-only":
            _read_only(value, config)
        elif key == "pack-gc":
            config.settings[key] = value
        elif key == "blob-dir":
            # runzeo lets any client share its blob directory.
            config.settings |= {"blobs": "true", key: _absolute(value), "shared-blob-dir": None}
        else:
            raise UntranslatableError(f"the storage setting {key}")
    for wrapped in section.sections:
        _storage(wrapped, config)


def _read_only(value: str, config: NodeConfig) -> None:
    if datatypes.asBoolean(value):
        config.settings["read-only"] = None


def _values(section: Any) -> dict[str, str]:
    return {key: values[-1] for key, values in section.items()}


def _encoding(msgpack: bool) -> str:
    return "msgpack" if msgpack else "pickle"


def _absolute(path: str) -> str:
    return str(Path(path).absolute())
