"""The ZODB application of the ZEO tests: accounts, a journal of transfers with blobs, and a counter.

It uses only classes that ship with ZODB, so any client can open the database.
"""

import random
from typing import Any

from BTrees.IOBTree import IOBTree
from BTrees.Length import Length
from persistent.mapping import PersistentMapping
from ZODB.blob import Blob
from ZODB.utils import u64

ACCOUNTS = 64
BLOB_EVERY = 10
BLOB_BYTES = 2_000
# Above the size up to which a transaction is a single log entry.
LARGE_BLOB_BYTES = 300_000
LARGE_BLOB_EVERY = 500
PREFETCH_OBJECTS = 500

Json = dict[str, Any]


class WrongBlob(Exception):
    """A blob differs from what was written."""


def create() -> PersistentMapping:
    """Returns a new bank. Every balance starts at zero and may become negative."""
    return PersistentMapping(
        accounts=tuple(PersistentMapping(balance=0) for _ in range(ACCOUNTS)),
        # All writers append to the last bucket, so the clients have conflicts to resolve.
        journal=IOBTree(),
        counter=Length(),
        # Changes only on request, so no later invalidation hides a stale copy.
        notice=PersistentMapping(text=""),
    )


def random_transfer(number: int) -> Json:
    source, target = random.sample(range(ACCOUNTS), 2)
    return {"number": number, "from": source, "to": target, "amount": random.randint(1, 999)}


def apply(bank: PersistentMapping, transfer: Json) -> PersistentMapping:
    """Makes the changes of a transfer and returns its journal entry."""
    number = transfer["number"]
    bank["accounts"][transfer["from"]]["balance"] -= transfer["amount"]
    bank["accounts"][transfer["to"]]["balance"] += transfer["amount"]
    bank["counter"].change(1)
    entry = bank["journal"][number] = PersistentMapping(transfer=transfer)
    if number % BLOB_EVERY == 0:
        entry["blob"] = Blob(blob_content(number))
    return entry


def blob_content(number: int) -> bytes:
    large = number % LARGE_BLOB_EVERY == BLOB_EVERY
    return random.Random(number).randbytes(LARGE_BLOB_BYTES if large else BLOB_BYTES)


def check_blob(number: int, entry: PersistentMapping) -> None:
    if number % BLOB_EVERY == 0:
        with entry["blob"].open() as file:
            if file.read() != blob_content(number):
                raise WrongBlob(f"the blob of transfer {number} has the wrong content")


def state(bank: PersistentMapping) -> Json:
    """Reads the bank's state, and checks a recent blob."""
    journal = bank["journal"]
    newest = journal.maxKey() if journal else 0
    with_blob = newest - newest % BLOB_EVERY
    if with_blob in journal:
        check_blob(with_blob, journal[with_blob])
    return {
        "counter": bank["counter"](),
        "balances": [account["balance"] for account in bank["accounts"]],
        "newest": newest,
        "notice": bank["notice"]["text"],
    }


def ledger(bank: PersistentMapping) -> Json:
    """Reads the state and the whole journal, and checks every blob."""
    items = list(bank["journal"].items())
    journal = []
    for index, (number, entry) in enumerate(items):
        if index % PREFETCH_OBJECTS == 0:
            bank._p_jar.prefetch(ahead for _, ahead in items[index : index + PREFETCH_OBJECTS])
        check_blob(number, entry)
        journal.append({"transfer": entry["transfer"], "tid": u64(entry._p_serial)})
    return {"state": state(bank), "journal": journal}
