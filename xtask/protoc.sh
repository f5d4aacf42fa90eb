#!/bin/sh
# Stands in for `protoc` in a plain cargo command, by compiling and running xtask's. The build that
# calls this script holds the lock of its own directories, so this one needs others.
set -eu
directory="$OUT_DIR/../../protoc"
# Clippy's wrapper would lint xtask again.
unset RUSTC_WORKSPACE_WRAPPER CARGO_BUILD_TARGET
# The caller's flags are for its target. Those of a static build would also apply to macros here.
export CARGO_ENCODED_RUSTFLAGS=
CARGO_BUILD_BUILD_DIR="$directory" CARGO_TARGET_DIR="$directory" \
  CARGO_PROFILE_DEV_DEBUG=false CARGO_INCREMENTAL=0 \
  exec "$CARGO" run --quiet --locked --manifest-path "$(dirname "$0")/Cargo.toml" -- protoc "$@"
