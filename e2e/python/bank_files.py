"""Creates and reads banks in a directory with a `Data.fs` and `blobs`, for import and export."""

import argparse
import json
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import bank
import ZODB
from ZODB.blob import is_blob_record
from ZODB.FileStorage import FileStorage

KEY = "imported"
TRANSFERS = 200


def open_storage(directory: Path, read_only: bool = True) -> FileStorage:
    blobs = str(directory / "blobs")
    return FileStorage(str(directory / "Data.fs"), blob_dir=blobs, read_only=read_only)


def create(directory: Path) -> None:
    directory.mkdir()
    with closing(ZODB.DB(open_storage(directory, read_only=False))) as db:
        with db.transaction() as connection:
            connection.root()[KEY] = bank.create()
        for number in range(1, TRANSFERS + 1):
            with db.transaction(f"transfer {number} \N{EURO SIGN}") as connection:
                connection.transaction_manager.get().setExtendedInfo("number", number)
                bank.apply(connection.root()[KEY], bank.random_transfer(number))


def transactions(storage: FileStorage) -> Iterator[tuple[Any, ...]]:
    def blob(record: Any) -> bytes | None:
        if not is_blob_record(record.data):
            return None
        return Path(storage.loadBlob(record.oid, record.tid)).read_bytes()

    for one in storage.iterator():
        records = {record.oid: (record.data, blob(record)) for record in one}
        yield one.tid, one.user, one.description, one.extension, records


def verify(exported: Path, source: Path) -> None:
    """Checks an export with ZODB's tools, and that it starts with the transactions of `source`."""
    for tool in ["fstest", "fsrefs"]:
        command = [sys.executable, "-m", f"ZODB.scripts.{tool}", str(exported / "Data.fs")]
        # Both are silent about a sound file, and `fsrefs` exits with 0 whatever it finds.
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode or done.stdout:
            sys.exit(f"{tool}: {done.stdout}{done.stderr}")
    with closing(open_storage(source)) as old, closing(open_storage(exported)) as new:
        copies = transactions(new)
        for original in transactions(old):
            if next(copies, None) != original:
                sys.exit(f"transaction {original[0].hex()} differs in the export")


def print_ledger(directory: Path, key: str) -> None:
    with closing(ZODB.DB(open_storage(directory))) as db, db.transaction() as connection:
        json.dump(bank.ledger(connection.root()[key]), sys.stdout)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=Path)
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("create")
    commands.add_parser("verify").add_argument("source", type=Path)
    commands.add_parser("ledger").add_argument("key")
    arguments = parser.parse_args()
    if arguments.command == "create":
        create(arguments.directory)
    elif arguments.command == "verify":
        verify(arguments.directory, arguments.source)
    else:
        print_ledger(arguments.directory, arguments.key)


if __name__ == "__main__":
    main()
