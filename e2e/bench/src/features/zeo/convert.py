"""Usage: convert.py SOURCE DESTINATION

Copies a storage with ZODB's own function, as zodbconvert does. A storage is the path of a Data.fs
or a server's HOST:PORT. Prints the last transaction of the copy.
"""

import sys
from contextlib import closing

from ZODB.blob import copyTransactionsFromTo
from ZODB.FileStorage import FileStorage
from ZODB.interfaces import IStorage


def open_storage(name: str, *, read_only: bool) -> "closing[IStorage]":
    if name.endswith(".fs"):
        return closing(FileStorage(name, blob_dir=f"{name}.blobs", read_only=read_only))
    # The import would otherwise count in the CPU time of the copies between files.
    from ZEO.ClientStorage import ClientStorage

    serials: dict[bytes, bytes] = {}

    class Client(ClientStorage):
        """ZEO's client cannot restore a blob, but it can store one in a restored transaction."""

        def restoreBlob(
            self, oid: bytes, tid: bytes, data: bytes, file: str, _: object, txn: object
        ) -> None:
            self.storeBlob(oid, serials.get(oid, bytes(8)), data, file, "", txn)
            serials[oid] = tid

    host, port = name.rsplit(":", 1)
    address = (host, int(port))
    return closing(Client(address, blob_dir="scratch/cache", read_only=read_only))


def main() -> None:
    with (
        open_storage(sys.argv[1], read_only=True) as source,
        open_storage(sys.argv[2], read_only=False) as destination,
    ):
        copyTransactionsFromTo(source, destination)
        print(f"copied as of 0x{destination.lastTransaction().hex()}")


if __name__ == "__main__":
    main()
