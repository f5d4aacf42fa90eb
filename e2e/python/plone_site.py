"""A Plone 6 site with the sample's configuration, its old runzeo, and an editor."""

import base64
import hashlib
import http.client
import json
import re
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import plone_image

TIMEOUT_SECONDS = 600
BIN = Path(sys.executable).parent
LOGIN = "admin:only-for-this-test"
CREATE_SITE = """
import transaction
from Products.CMFPlone.factory import addPloneSite
profiles = "plone.app.contenttypes:default", "plone.restapi:default"
addPloneSite(app, "Plone", extension_ids=profiles)
transaction.commit()
"""

children: list[subprocess.Popen[bytes]] = []


def wait_until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.02)


def start(name: str, command: list[Any], ready: str) -> subprocess.Popen[bytes]:
    """Starts a process, and waits until it has logged `ready` to NAME.log."""
    log = Path(f"{name}.log")
    with log.open("w") as out:
        child = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=out, stderr=out)
    children.append(child)
    wait_until(name, lambda: ready in log.read_text() or child.poll() is not None)
    assert child.poll() is None, f"{name} exited"
    return child


def run(*command: Any) -> None:
    subprocess.run(
        command, stdin=subprocess.DEVNULL, stdout=sys.stderr, check=True, timeout=TIMEOUT_SECONDS
    )


def stop(child: subprocess.Popen[bytes]) -> None:
    child.terminate()
    child.wait(TIMEOUT_SECONDS)


class Site:
    """Lives in the current directory."""

    def __init__(self, target: dict[str, Any]) -> None:
        # Bound sockets keep other processes from getting the ports while a server is down.
        self._reservations = [socket.socket(), socket.socket()]
        for reservation in self._reservations:
            reservation.bind(("127.0.0.1", 0))
            reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self.port, zeo_port = (it.getsockname()[1] for it in self._reservations)
        run(BIN / "mkwsgiinstance", "-d", ".", "-u", LOGIN)
        ini, tls = Path("etc/zope.ini"), target["tls"]
        ini.write_text(ini.read_text().replace("port = 8080", f"port = {self.port}"))
        Path("runzeo.conf").write_text(
            f"<zeo>\naddress 127.0.0.1:{zeo_port}\n</zeo>\n"
            "<filestorage>\npath Data.fs\nblob-dir blobs\n</filestorage>\n"
        )
        for file, key in ("ca.crt", "authority"), ("tls.crt", "certificate"), ("tls.key", "key"):
            Path(file).write_text(tls[key])
        sample = plone_image.configuration()
        plain = re.sub("<ssl>.*</ssl>", "", sample, flags=re.DOTALL)
        self.on_runzeo = plain.replace("$(ZEO_ADDRESS)", f"127.0.0.1:{zeo_port}")
        named = sample.replace("<ssl>", f"<ssl>\nserver-hostname {tls['server_name']}")
        address = target["endpoints"][0].removeprefix("zeo://")
        self.on_standby = named.replace("$(ZEO_ADDRESS)", address)

    def start_runzeo(self) -> subprocess.Popen[bytes]:
        return start("runzeo", [BIN / "runzeo", "-C", "runzeo.conf"], "listening on")

    def create(self) -> None:
        Path("etc/zope.conf").write_text(self.on_runzeo)
        Path("create.py").write_text(CREATE_SITE)
        run(BIN / "zconsole", "run", "etc/zope.conf", "create.py")

    def start_plone(self, config: str) -> subprocess.Popen[bytes]:
        """Starts with empty caches, so that everything comes from the server."""
        Path("etc/zope.conf").write_text(config.replace("blobcache", f"blobcache-{len(children)}"))
        return start("plone", [BIN / "runwsgi", "etc/zope.ini"], "Serving on")

    def request(self, method: str, path: str, body: object = None) -> bytes:
        headers = {
            "Authorization": "Basic " + base64.b64encode(LOGIN.encode()).decode(),
            "Accept": "*/*" if "@@" in path else "application/json",
            "Content-Type": "application/json",
        }
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=TIMEOUT_SECONDS)
        try:
            connection.request(
                method, f"/Plone/{path}", json.dumps(body) if body else None, headers
            )
            response = connection.getresponse()
            content = response.read()
        finally:
            connection.close()
        if response.status >= 300:
            raise http.client.HTTPException(f"{method} {path}: {response.status} {content[:900]!r}")
        return content


class Editor(threading.Thread):
    """Adds pages and files and changes them, through every outage."""

    def __init__(self, site: Site) -> None:
        super().__init__(daemon=True)
        self.site, self.stopping = site, threading.Event()
        # Held during each edit, and by a caller that needs the editor to pause.
        self.turn = threading.Lock()
        self.saved_at: list[float] = []
        # Each item's acknowledged version, followed by one that is in doubt.
        self.versions: dict[int, list[str]] = {}

    def run(self) -> None:
        number = 0
        while not self.stopping.wait(0.05):
            number += 1
            try:
                new = {"@type": "File" if number % 2 else "Document", "id": f"item-{number}"}
                self._save("POST", "", number, f"Draft {number}", new)
                self.versions[number].append(f"Final {number}")
                self._save("PATCH", f"item-{number}", number, f"Final {number}", {})
            except ConnectionRefusedError:
                pass
            except (OSError, http.client.HTTPException) as error:
                with open("editor.log", "a") as log:
                    print(repr(error), file=log)

    def _save(self, method: str, path: str, number: int, title: str, body: dict[str, Any]) -> None:
        if number % 2:
            data = base64.b64encode(_content(title)).decode()
            body["file"] = {"data": data, "encoding": "base64", "filename": "data.bin"}
        with self.turn:
            self.site.request(method, path, {**body, "title": title})
        self.versions[number] = [title]
        self.saved_at.append(time.monotonic())
        # Leaves CPU time for the servers.
        self.stopping.wait(0.1)

    def advance(self) -> int:
        """Waits for ten more edits, and returns the number of the last."""
        wanted = len(self.saved_at) + 10
        wait_until("edits", lambda: len(self.saved_at) >= wanted)
        return len(self.saved_at) - 1

    def longest_pause(self, since: int) -> float:
        """The longest time between two saved edits, from edit `since` until editing has resumed."""
        times = self.saved_at
        return max(times[at + 1] - times[at] for at in range(since, self.advance()))

    def stop_and_verify(self) -> None:
        self.stopping.set()
        self.join(TIMEOUT_SECONDS)
        found = json.loads(self.site.request("GET", "@search?b_size=100000"))["items"]
        cataloged = {item["title"] for item in found}
        for number, versions in self.versions.items():
            title = json.loads(self.site.request("GET", f"item-{number}"))["title"]
            assert title in versions and title in cataloged, (title, versions)
            if number % 2:
                download = self.site.request("GET", f"item-{number}/@@download/file")
                assert download == _content(title), f"the file of {title} differs"


def _content(title: str) -> bytes:
    return hashlib.shake_128(title.encode()).digest(200_000)
