name: Test

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version: "1.26"
          cache: false
      - name: Install Rust
        run: |
          rustup toolchain install 1.95 --profile minimal --component clippy,rustfmt
          rustup default 1.95
      - name: Lint the workflows
        run: go run github.com/rhysd/actionlint/cmd/actionlint@v1.7.12
      # Kubernetes, etcd and Helm, compiled from e2e/go.
      - uses: actions/cache@v4
        with:
          path: ~/.cache/standby/bin
          key: go-programs-${{ runner.arch }}-${{ hashFiles('e2e/go/**', 'e2e/src/go_binaries.rs') }}
      # The local Kubernetes needs root.
      - name: Test
        run: sudo env "PATH=$PATH" "HOME=$HOME" .ci/run
