name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  full:
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2, 3, 4, 5, 6]
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          # The upgrade tests build the last release.
          fetch-depth: 0
      - uses: ./.github/actions/setup
        with:
          cache: full
          programs: "true"
      # The manual's examples of clients.
      - uses: actions/setup-java@v6
        with:
          distribution: temurin
          java-version: "25"
      - uses: actions/setup-node@v7
        with:
          node-version: "26"
      # The local Kubernetes and the power-loss test need root. This tier compiles the pinned Kubernetes.
      - run: sudo --preserve-env env "PATH=$PATH" cargo xtask test --full --keep-going --shard ${{ matrix.shard }}/6
      - name: Return the caches to the runner
        if: always()
        run: sudo chown -R "$USER" target ~/.cargo ~/.cache

  # This job and the next depend on the day's advisories and compiler, so they block no release.
  advisories:
    runs-on: ubuntu-24.04
    continue-on-error: ${{ github.ref_type == 'tag' }}
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: EmbarkStudios/cargo-deny-action@v2

  fuzz:
    if: github.ref_type != 'tag'
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
        with:
          cache: fuzz
      - uses: actions/cache@v6
        with:
          path: node/fuzz/corpus
          key: corpus-${{ github.run_id }}
          restore-keys: corpus-
      - name: Fuzz each decoder for five minutes
        working-directory: node
        run: |
          rustup toolchain install nightly --profile minimal
          cargo install --locked cargo-fuzz
          mkdir -p fuzz/corpus/etcd_snapshot
          cp etcd/tests/fixtures/*.db fuzz/corpus/etcd_snapshot
          targets=$(cargo +nightly fuzz list)
          status=0
          for target in $targets; do
            cargo +nightly fuzz run "$target" -- -max_total_time=300 || status=1
          done
          exit "$status"
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: crashes
          path: node/fuzz/artifacts
