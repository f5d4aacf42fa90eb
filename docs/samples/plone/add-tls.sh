#!/bin/sh
# Adds TLS to the image's etc/zeo.conf, and keeps its other settings. Its <zeoclient> section has no
# TLS, so it becomes a <clientstorage>, which lacks two keys that have no effect here.
set -eu
grep -q '<zeoclient>' etc/zeo.conf || { echo "etc/zeo.conf has no <zeoclient> section" >&2; exit 1; }
sed -i -E \
  -e '1i %import ZEO' \
  -e '/^ *(var|drop-cache-rather-verify|blob-dir|blob-cache-size) /d' \
  -e 's/zeoclient>/clientstorage>/' \
  -e "/<clientstorage>/r $(dirname "$0")/storage.conf" \
  etc/zeo.conf
