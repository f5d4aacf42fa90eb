"""A ZODB client of the bank. It uses an unmodified `ZEO.ClientStorage` and reports what it sees."""

import json
import logging
import ssl
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import bank
import transaction
import ZODB
from bank import Json
from persistent.mapping import PersistentMapping
from transaction.interfaces import NoTransaction, TransientError
from ZEO.ClientStorage import ClientStorage
from ZODB.POSException import POSKeyError
from ZODB.utils import u64

log = logging.getLogger("bank")
_output = threading.Lock()


def emit(kind: str, body: Any) -> None:
    """Sends one event to the harness."""
    line = json.dumps({kind: body})
    with _output:
        sys.stdout.write(line + "\n")
        sys.stdout.flush()


def now_us() -> int:
    return time.time_ns() // 1_000


def tls_options(tls: Json | None) -> Json:
    if tls is None:
        return {}
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(cadata=tls["authority"])
    # As in ZEO's own `<ssl>` section.
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    with tempfile.NamedTemporaryFile("w") as file:
        file.write(tls["certificate"] + "\n" + tls["key"])
        file.flush()
        context.load_cert_chain(file.name)
    return {"ssl": context, "ssl_server_hostname": tls["server_name"]}


class LastVoter:
    """A data manager that votes after the storage. A commit that fails later is in doubt."""

    voted = False

    def sortKey(self) -> str:
        return "\U0010ffff"

    def tpc_vote(self, _: object) -> None:
        self.voted = True

    def ignore(self, _: object) -> None:
        pass

    abort = commit = tpc_begin = tpc_finish = tpc_abort = ignore


class Client:
    """One `ClientStorage` with its own connection and caches, shared by several threads."""

    def __init__(self, name: str, target: Json, directory: Path, key: str, **options: Any) -> None:
        self.name = name
        self.key = key
        host, port = target["endpoints"][0].removeprefix("zeo://").rsplit(":", 1)
        self.storage = ClientStorage(
            (host, int(port)),
            name=name,
            blob_dir=str(directory / f"{name}.blobs"),
            **tls_options(target["tls"]),
            **options,
        )
        try:
            self.db = ZODB.DB(self.storage)
        except BaseException:
            self.storage.close()
            raise

    def close(self) -> None:
        self.db.close()

    @contextmanager
    def begin(self) -> Iterator[Any]:
        """Runs a transaction on a pooled connection, as a web request does."""
        manager = transaction.TransactionManager(explicit=True)
        connection = self.db.open(manager)
        try:
            manager.begin()
            yield connection
        except (POSKeyError, bank.WrongBlob) as error:
            emit("damage", f"{self.name}: {error!r}")
            raise
        finally:
            try:
                manager.abort()
            except NoTransaction:
                pass
            connection.close()

    @contextmanager
    def open_bank(self) -> Iterator[PersistentMapping]:
        with self.begin() as connection:
            yield connection.root()[self.key]

    def transfer(self, number: int) -> bool:
        """Attempts one transfer. Returns whether it was acknowledged."""
        transfer, voter, begun_us = bank.random_transfer(number), LastVoter(), now_us()
        outcome: Json
        try:
            with self.open_bank() as state:
                entry = bank.apply(state, transfer)
                current = state._p_jar.transaction_manager.get()
                current.join(voter)
                current.commit()
                outcome = {"acknowledged": u64(entry._p_serial)}
        except Exception as error:
            if not isinstance(error, TransientError):
                log.exception("%s: transfer %d failed", self.name, number)
            outcome = {"inDoubt" if voter.voted else "aborted": type(error).__name__}
        times = {"begunUs": begun_us, "endedUs": now_us()}
        emit("commit", {"client": self.name, "transfer": transfer, "outcome": outcome, **times})
        return "acknowledged" in outcome

    def observe(self) -> None:
        """Reads the bank through the caches."""
        begun_us = now_us()
        with self.open_bank() as current:
            state = bank.state(current)
        observation = {
            "client": self.name,
            "begunUs": begun_us,
            "endedUs": now_us(),
            "linearizable": self.storage.server_sync and not self.storage.isReadOnly(),
            # Changes on every disconnect and reconnect. ZEO has no public equivalent.
            "connection": self.storage._connection_generation,
            "readOnly": bool(self.storage.isReadOnly()),
            "state": state,
        }
        emit("observation", observation)
