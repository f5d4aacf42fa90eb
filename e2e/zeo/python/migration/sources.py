"""Databases as users have them: torn, compressed, in repozo's backups, or in PostgreSQL."""

import os
import shutil
import sys
import time
from contextlib import closing
from pathlib import Path
from typing import Any

import ZODB.config
from scenarios.support import Repeater
from servers import reserve_port

from .support import Command, Target, edit, edited, history, open_file, state

BIN = Path(sys.executable).parent


def torn(target: Target) -> None:
    with closing(edited(open_file())) as db:
        wanted, end = history(db.storage), os.path.getsize("Data.fs")
        edit(db, 3)
    whole = Path("Data.fs").read_bytes()
    for content in whole[: end + 20], whole[:-100], whole[:end] + bytes(100_000):
        Path("Data.fs").write_bytes(content)
        target.run("import Data.fs").fails("--allow-truncated")
        output = target.run("import Data.fs --allow-truncated").succeeds()
        assert f"the last {len(content) - end} bytes, from offset {end}" in output
    assert history(target.client()) == wanted
    Path("Data.fs").write_bytes(whole[:end] + bytes(100_000) + whole[end:])
    target.run("import Data.fs --allow-truncated").fails("ZODB.fsrecover")


def compressed(target: Target) -> None:
    from zc.zlibstorage import ZlibStorage

    with closing(edited(ZlibStorage(open_file()))) as db:
        wanted = state(db.storage)
    unchanged = target.another()
    assert "--decompress" in unchanged.run("import Data.fs").succeeds()
    assert state(ZlibStorage(unchanged.client())) == wanted
    unchanged.run("import Data.fs --decompress").fails("--decompress setting")
    assert "warning" not in target.run("import Data.fs --decompress").succeeds()
    assert state(target.client()) == wanted
    edited(target.client())
    target.run("export Data.fs --append").succeeds()
    assert state(ZlibStorage(open_file())) == state(target.client())


def repozo(target: Target) -> None:
    os.mkdir("backups")
    for flag in "--keep-open", "":
        edited(open_file()).close()
        # Backups are named by the second.
        time.sleep(1)
        Command(BIN / "repozo", "--backup", "--gzip", "-r", "backups", "-f", "Data.fs").succeeds()
        Command(BIN / "repozo", "--recover", "-r", "backups", "-o", "Recovered.fs").succeeds()
        target.run(f"import Recovered.fs --blob-dir Data.fs.blobs {flag}").succeeds()
    target.assert_equals_file()
    for pattern in "*.fsz", "*.deltafsz":
        target.run(f"import {next(Path('backups').glob(pattern))}").fails("repozo --recover")


def _start_postgresql(target: Target) -> str:
    """Returns the DSN."""
    installed = sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"))
    assert installed, "install the Debian package postgresql"
    programs, port, data = installed[-1].parent, reserve_port(), Path("postgresql").absolute()
    data.mkdir()
    options: dict[str, Any] = {}
    # PostgreSQL refuses to run as root.
    if os.geteuid() == 0:
        options["user"] = "postgres"
        os.chmod(".", 0o755)
        shutil.chown(data, "postgres")

    def run(program: str, *words: str) -> None:
        Command(programs / program, "-D", data, *words, **options).succeeds()

    run("initdb", "--auth=trust", "--username=zodb", "--encoding=UTF8", "--no-locale", "--no-sync")
    run("pg_ctl", "start", "-o", f"-h 127.0.0.1 -p {port} -k {data}")
    target.cleanup.callback(run, "pg_ctl", "stop", "--mode=immediate")
    return f"host=127.0.0.1 port={port} user=zodb dbname=postgres"


def _relstorage(target: Target, keep_history: bool) -> None:
    dsn = _start_postgresql(target)

    def source(cache: str) -> str:
        return (
            f"%import relstorage\n<relstorage source>\nkeep-history {keep_history}\n"
            f"blob-dir {cache}\nshared-blob-dir false\n"
            f"<postgresql>\ndsn {dsn}\n</postgresql>\n</relstorage>\n"
        )

    def convert(
        kind: str = "filestorage", body: str = "path Data.fs\nblob-dir Data.fs.blobs"
    ) -> None:
        config = f"{source('convert-cache')}<{kind} destination>\n{body}\n</{kind}>\n"
        Path("convert.conf").write_text(config)
        Command(BIN / "zodbconvert", "--incremental", "convert.conf").succeeds()

    def edit_slowly(number: int) -> None:
        time.sleep(0.02)
        edit(db, number)

    db = edited(ZODB.config.storageFromString(source("site-cache")))
    writer = Repeater(edit_slowly)
    convert()
    importer = target.follow()
    for _ in range(3):
        writer.advance(5)
        convert()
    writer.advance(5)
    writer.stop()
    stopped = time.monotonic()
    convert()
    output = importer.finish()
    print(
        f"{keep_history=}: ended {time.monotonic() - stopped:.1f} s after the last commit",
        flush=True,
    )
    assert "warning" not in output, output
    with closing(ZODB.config.storageFromString(source("check-cache"))) as original:
        assert state(target.client()) == state(original)
        assert target.client().lastTransaction() == original.lastTransaction()
        assert not keep_history or history(target.client()) == history(original)

    # The manual warns against this.
    direct = target.another()
    convert("zeoclient", f"server {direct.server}\nblob-dir direct-cache")
    direct.run("check").fails("and 0 blobs")
    db.close()


def relstorage_with_history(target: Target) -> None:
    _relstorage(target, keep_history=True)


def relstorage_without_history(target: Target) -> None:
    _relstorage(target, keep_history=False)
