"""Configures Zope as the image plone/plone-backend does in the manual's sample.

As a program, this checks that Zope gets the image's settings. The current directory must have
ca.crt, tls.crt and tls.key.
"""

import os
import re
import subprocess
from pathlib import Path

from Zope2.Startup.options import ZopeWSGIOptions

SAMPLE = Path(__file__).resolve().parents[2] / "docs/samples/plone"
DEFAULTS = {
    "DEBUG_MODE": "off",
    "ZEO_READ_ONLY": "false",
    "ZEO_CLIENT_READ_ONLY_FALLBACK": "false",
    "ZEO_STORAGE": "1",
}
# Stands in for the image's etc/zeo.conf. Its storage has the same keys.
IMAGE_CONFIGURATION = """instancehome /app
debug-mode $(DEBUG_MODE)
<dos_protection>
  form-memory-limit 4MB
</dos_protection>
<zodb_db main>
  mount-point /
  cache-size 50000
  <zeoclient>
    server $(ZEO_ADDRESS)
    storage $(ZEO_STORAGE)
    read-only $(ZEO_READ_ONLY)
    read-only-fallback $(ZEO_CLIENT_READ_ONLY_FALLBACK)
    name main
    cache-size 128MB
    drop-cache-rather-verify false
    var /data
    blob-dir /data/blobstorage
    shared-blob-dir off
  </zeoclient>
</zodb_db>
"""


def configuration(*snippets: str) -> str:
    """The file that Zope starts with, if zope.conf.d has these files of the sample."""
    os.environ.update(DEFAULTS)
    file = Path("etc/zeo.conf")
    file.parent.mkdir(exist_ok=True)
    file.write_text(IMAGE_CONFIGURATION)
    subprocess.run(["sh", SAMPLE / "add-tls.sh"], check=True)
    # The entrypoint appends them to the file itself, so that cannot be a read-only mount.
    assert "mountPath: /app/etc/zeo.conf" not in (SAMPLE / "zope.yaml").read_text()
    text = "\n".join(path.read_text() for path in [file, *map(SAMPLE.joinpath, snippets)])
    return re.sub(r" /(app|data|etc/zeo/(archive-)?tls)\b", f" {Path.cwd()}", text)


def check_settings() -> None:
    Path("var").mkdir()
    Path("zope.conf").write_text(configuration("archive.conf"))
    os.environ.update(ZEO_ADDRESS="db:8100", ZEO_READ_ONLY="true", ZEO_STORAGE="7", DEBUG_MODE="on")
    zope = ZopeWSGIOptions("zope.conf")().configroot
    storages = [database.config.storage.config for database in zope.databases]
    assert zope.debug_mode
    assert [storage.storage for storage in storages] == ["7", "archive"]
    for storage in storages:
        assert storage.read_only
        assert storage.ssl
        assert "blobcache" in storage.blob_dir


if __name__ == "__main__":
    check_settings()
