"""Records the conflicts on BTrees that runzeo meets while four editors use a Plone site.

Writes a pickle to standard output: a list with the old, committed and new record of each conflict.
"""

import contextlib
import http.client
import pickle
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import plone_site
from plone_site import Site

EDITORS = 4
PAGES_PER_ROUND = 15
# How many edits conflict depends on timing, so the rounds continue until there are enough.
CONFLICTS = 200
ROUNDS_MAX = 20
RECORDING_RUNZEO = """
import pickle, ZEO.runzeo
from ZODB.FileStorage import FileStorage
from ZODB.utils import get_pickle_metadata
resolve, log = FileStorage.tryToResolveConflict, open("conflicts", "wb", buffering=0)
def record(self, oid, committed, old, new, *rest):
    module, name = get_pickle_metadata(new)
    if module.startswith("BTrees.") and name != "Length":
        log.write(pickle.dumps([self.loadSerial(oid, old), self.loadSerial(oid, committed), new]))
    return resolve(self, oid, committed, old, new, *rest)
FileStorage.tryToResolveConflict = record
ZEO.runzeo.main(["-C", "runzeo.conf"])
"""


def edit(site: Site, editor: int, pages: range) -> None:
    """Adds, changes and deletes pages in the editor's own folder."""
    folder = f"folder-{editor}"
    for number in pages:
        page = {"title": f"Page {number} by {editor}", "subjects": [f"tag-{editor}-{number % 3}"]}
        # Zope gives up after a few conflicts.
        with contextlib.suppress(http.client.HTTPException):
            site.request("POST", folder, {"@type": "Document", "id": f"page-{number}", **page})
            site.request("PATCH", f"{folder}/page-{number}", {"description": f"w{editor}x{number}"})
            if number % 3 == 2:
                site.request("DELETE", f"{folder}/page-{number - 1}")


def recorded() -> list[Any]:
    found = []
    with Path("conflicts").open("rb") as log:
        while log.peek():
            found.append(pickle.load(log))
    return found


def conflicts() -> list[Any]:
    tls = dict.fromkeys(["authority", "certificate", "key", "server_name"], "")
    site = Site({"tls": tls, "endpoints": [""]})
    runzeo = plone_site.start("runzeo", [sys.executable, "-c", RECORDING_RUNZEO], "listening on")
    site.create()
    plone = site.start_plone(site.on_runzeo)
    for editor in range(EDITORS):
        site.request("POST", "", {"@type": "Folder", "id": f"folder-{editor}", "title": "Folder"})
    with ThreadPoolExecutor(EDITORS) as pool:
        for first in range(0, ROUNDS_MAX * PAGES_PER_ROUND, PAGES_PER_ROUND):
            pages = range(first, first + PAGES_PER_ROUND)
            list(pool.map(edit, [site] * EDITORS, range(EDITORS), [pages] * EDITORS))
            if len(recorded()) >= CONFLICTS:
                break
    plone_site.stop(plone)
    plone_site.stop(runzeo)
    return recorded()


def main() -> None:
    with tempfile.TemporaryDirectory() as directory, contextlib.chdir(directory):
        try:
            pickle.dump(conflicts(), sys.stdout.buffer, 3)
        finally:
            for child in plone_site.children:
                child.kill()


if __name__ == "__main__":
    main()
