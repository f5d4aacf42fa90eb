"""Opens each snippet as an application would, and prints how its client would connect.

Usage: configure.py ROOT SNIPPET_JSON...

ROOT stands in for /etc/zeo, and ROOT/node holds a node's Secret.
"""

import contextlib
import json
import ssl
import sys
from pathlib import Path
from typing import Any
from unittest import mock

import ZODB.config
import zodburi

# A TLS handshake takes at most two round trips.
ROUNDS = 3


def handshake(root: Path, client: ssl.SSLContext, host: str) -> bool:
    """Whether a mutual TLS handshake with a node's certificate completes, in memory."""
    assert client.check_hostname
    assert client.verify_flags & ssl.VERIFY_X509_STRICT
    server = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=root / "node/ca.crt")
    server.load_cert_chain(root / "node/tls.crt", root / "node/tls.key")
    server.verify_mode = ssl.CERT_REQUIRED
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = [
        client.wrap_bio(down, up, server_hostname=host),
        server.wrap_bio(up, down, server_side=True),
    ]
    for end in ends * ROUNDS:
        with contextlib.suppress(ssl.SSLWantReadError):
            end.do_handshake()
    return all(end.getpeercert() for end in ends)


def configure(root: Path, snippet: dict[str, Any]) -> dict[str, Any]:
    """Records the arguments with which the snippet constructs its ClientStorage."""
    text = snippet["text"].replace("/etc/zeo", str(root))
    with mock.patch("ZEO.ClientStorage.ClientStorage.__init__", return_value=None) as init:
        if snippet["format"] == "ZConfig":
            (root / ("ro.conf" if snippet["readOnly"] else "rw.conf")).write_text(text)
            ZODB.config.storageFromString(text)
        else:
            factory, _ = zodburi.resolve_uri(text)
            factory()
    (address,), options = init.call_args
    host, port = address[0] if isinstance(address, list) else address
    context = options.get("ssl")
    return {
        "host": host,
        "port": port,
        "storage": options["storage"],
        "readOnly": bool(options.get("read_only")),
        "blobs": bool(options.get("blob_dir")),
        "handshake": context is not None and handshake(root, context, host),
    }


if __name__ == "__main__":
    print(json.dumps([configure(Path(sys.argv[1]), json.loads(text)) for text in sys.argv[2:]]))
