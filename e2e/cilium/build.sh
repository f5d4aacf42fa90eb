#!/bin/sh
# Builds Cilium's agent and CNI plugin for STANDBY_DATA_PLANE=cilium, from the module that e2e/go/cilium pins.
# The agent compiles its BPF programs when it starts, so this also installs clang.
set -eu
built="${XDG_CACHE_HOME:-$HOME/.cache}/standby/cilium"
module=github.com/cilium/cilium

apt-get install -y -qq --no-install-recommends clang-19 bpftool
cd "$(dirname "$0")/../go/cilium"
go mod download $module
mkdir -p "$built/bin"
ln -sfn "$(go list -m -f '{{.Dir}}' $module)" "$built/source"
ln -sf "$(command -v clang-19)" "$built/bin/clang"
cd -P "$built/source"
# Packets are handled by BPF, so the Go code needs no optimization, which would lengthen the build.
CGO_ENABLED=0 go build -mod=readonly -trimpath -gcflags='all=-dwarf=false -N -l' \
  -ldflags="-s -w -X $module/pkg/version.ciliumVersion=$(cat VERSION)" -o "$built/bin/" ./daemon ./plugins/cilium-cni
