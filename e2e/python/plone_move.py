"""Moves a Plone site that is being edited from runzeo to a cluster, and back.

In between come a failover and a rewind. The argument is JSON with the cluster's `target` and `name`,
and the `import`, `export` and `rewind` commands. The script prints "failover" to request one, waits
for a line of input, and ends with a line of measurements.
"""

import base64
import hashlib
import http.client
import io
import json
import os
import signal
import sys
import time
import traceback
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import ZODB.config
from PIL import Image
from plone_site import (
    TIMEOUT_SECONDS,
    Editor,
    Site,
    children,
    run,
    start,
    stop,
    wait_until,
)
from ZODB.blob import is_blob_record
from ZODB.FileStorage import FileStorage

FILES = ["Data.fs", "--blob-dir", "blobs"]


def revisions(storage: Any, last: bytes) -> dict[tuple[bytes, bytes, str], bytes]:
    """A hash of every record and blob."""
    found = {}
    for transaction in storage.iterator(None, last):
        for record in transaction:
            revision = record.oid, record.tid
            data = transaction.user + transaction.description + (record.data or b"")
            found[(*revision, "record")] = hashlib.sha256(data).digest()
            if is_blob_record(record.data):
                content = Path(storage.loadBlob(*revision)).read_bytes()
                found[(*revision, "blob")] = hashlib.sha256(content).digest()
    return found


def compare(site: Site) -> str:
    """The file has what runzeo wrote before the move, and what was appended on the way back."""
    section = site.on_standby.split("<clientstorage>")[1].split("</clientstorage>")[0]
    section = section.replace("$(ZEO_READ_ONLY)", "true")
    config = f"%import ZEO\n<clientstorage>{section}</clientstorage>"
    with (
        closing(ZODB.config.storageFromString(config)) as cluster,
        closing(FileStorage("Data.fs", blob_dir="blobs", read_only=True)) as file,
    ):
        last = cluster.lastTransaction()
        theirs, ours = revisions(cluster, last), revisions(file, last)
    assert theirs == ours, sorted(theirs.items() ^ ours.items())[:5]
    blobs = sum(kind == "blob" for *_, kind in ours)
    assert blobs, "the site has no blobs"
    run(sys.executable, "-m", "ZODB.scripts.fstest", "Data.fs")
    return f"{len(ours) - blobs} records and {blobs} blobs are equal"


def delete_and_rewind(site: Site, plan: dict[str, Any]) -> float:
    """Brings a deleted folder with images back while Plone runs. Returns the command's duration."""

    def cataloged() -> int:
        return int(json.loads(site.request("GET", "@search?portal_type=Image"))["items_total"])

    site.request("POST", "", {"@type": "Folder", "id": "photos", "title": "Photos"})
    images = {}
    for color in "red", "green", "blue":
        png = io.BytesIO()
        Image.new("RGB", (640, 480), color).save(png, "PNG")
        images[color] = png.getvalue()
        data = base64.b64encode(images[color]).decode()
        image = {"data": data, "encoding": "base64", "content-type": "image/png"}
        item = {"@type": "Image", "id": color, "image": {**image, "filename": f"{color}.png"}}
        site.request("POST", "photos", {**item, "title": color})
    target = datetime.now(UTC).isoformat()
    site.request("DELETE", "photos")
    try:
        site.request("GET", "photos")
    except http.client.HTTPException as error:
        assert " 404 " in str(error), error
    else:
        raise AssertionError("the folder was not deleted")
    assert cataloged() == 0

    started = time.monotonic()
    run(*plan["rewind"], "--time", target, "--apply", "--cluster", plan["name"])
    seconds = time.monotonic() - started
    # Plone's invalidation may arrive after the command's reply.
    wait_until("the images in the catalog", lambda: cataloged() == len(images))
    for color, content in images.items():
        assert site.request("GET", f"photos/{color}/@@download/image") == content, color
    site.request("POST", "photos", {"@type": "Document", "id": "later", "title": "Later"})
    return seconds


def move(plan: dict[str, Any]) -> str:
    site = Site(plan["target"])
    runzeo = site.start_runzeo()
    site.create()
    plone, editor = site.start_plone(site.on_runzeo), Editor(site)
    editor.start()
    editor.advance()

    importer = start("import", [*plan["import"], *FILES, "--follow"], "caught up")
    edit = editor.advance()
    stop(plone)
    stopped = time.monotonic()
    stop(runzeo)
    importer.send_signal(signal.SIGUSR1)
    assert importer.wait(TIMEOUT_SECONDS) == 0, "the import failed"
    imported = time.monotonic() - stopped
    plone = site.start_plone(site.on_standby)
    move_in = editor.longest_pause(edit)

    edit = editor.advance()
    print("failover", flush=True)
    assert sys.stdin.readline(), "no failover"
    failover = editor.longest_pause(edit)

    with editor.turn:
        rewind = delete_and_rewind(site, plan)

    edit = editor.advance()
    stop(plone)
    stopped = time.monotonic()
    run(*plan["export"], *FILES, "--append")
    runzeo = site.start_runzeo()
    exported = time.monotonic() - stopped
    plone = site.start_plone(site.on_runzeo)
    move_back = editor.longest_pause(edit)

    editor.stop_and_verify()
    stop(plone)
    stop(runzeo)
    return (
        f"editing paused {move_in:.1f} s for the move in ({imported:.1f} s without Plone's restart), "
        f"{failover:.1f} s for the failover, and {move_back:.1f} s for the move back "
        f"({exported:.1f} s without Plone's restart); the rewind took {rewind:.1f} s; "
        f"{len(editor.saved_at)} edits; {compare(site)}"
    )


def main() -> int:
    try:
        print(move(json.loads(sys.argv[1])), flush=True)
    except Exception:  # noqa: BLE001
        for log in Path().glob("*.log"):
            print(f"{log}:\n{log.read_text()[-3000:]}", file=sys.stderr)
        traceback.print_exc()
        return 1
    finally:
        for child in children:
            child.kill()
    return 0


if __name__ == "__main__":
    # A normal exit would wait for the threads of clients that are still open.
    os._exit(main())
