name: Test

on:
  push:
    branches: [main]
  pull_request:

concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

permissions:
  contents: read

jobs:
  quick:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15]
    runs-on: ${{ matrix.runner }}
    # The tests have passed only on x86-64 Linux, so the other platforms block nothing.
    continue-on-error: ${{ matrix.runner != 'ubuntu-24.04' }}
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/setup
        with:
          cache: quick
      - run: cargo xtask demo --local
      # This is the default limit of macOS.
      - run: ulimit -Sn 256 && cargo test --no-fail-fast
      - run: cargo check --package standby-sim

  # The runners have Docker, kubectl and Helm, but their kind may be older than the README requires.
  kind:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27"
          cache: false
      - name: Install kind
        run: |
          GOBIN="$RUNNER_TEMP/bin" go install sigs.k8s.io/kind@v0.33.0
          echo "$RUNNER_TEMP/bin" >> "$GITHUB_PATH"
      - name: Run the quickstart's commands, from the installation to the failover
        shell: bash
        run: |
          awk '/^## Install$/ { on = 1 } /^## Install the plugin/ { on = 0 }
               /^```/ { code = ($0 == "```sh"); next } on && code' docs/quickstart.md > "$RUNNER_TEMP/quickstart.sh"
          bash -eux "$RUNNER_TEMP/quickstart.sh" | tee "$RUNNER_TEMP/output"
      - name: Check that PRIMARY changed, and that the key was read
        run: |
          primaries=$(grep '^db ' "$RUNNER_TEMP/output" | awk '{ print $(NF - 4) }' | sort -u | wc -l)
          test "$primaries" = 2
          test "$(tail -n 1 "$RUNNER_TEMP/output")" = 12
      - if: failure()
        run: |
          kubectl describe standbyclusters,pods
          kubectl logs --namespace standby-system --selector app.kubernetes.io/instance=standby --tail=200 --prefix

  policy:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27"
          cache: false
      - run: shellcheck .github/scripts/*.sh
      - run: go run github.com/rhysd/actionlint/cmd/actionlint@v1.7.12
      - uses: EmbarkStudios/cargo-deny-action@v2
        with:
          command: check bans licenses sources

  test:
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2, 3]
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          # Some checks skip files that equal those of the last release.
          fetch-depth: 0
      - uses: ./.github/actions/setup
        with:
          cache: test
          programs: "true"
      # The local Kubernetes and the power-loss test need root.
      - run: sudo --preserve-env env "PATH=$PATH" cargo xtask test --keep-going --shard ${{ matrix.shard }}/3
      - name: Return the caches to the runner
        if: always()
        run: sudo chown -R "$USER" target ~/.cargo ~/.cache

  # The default tier has no time to compile a second version.
  upgrade:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
          fetch-depth: 0
      - uses: ./.github/actions/setup
        with:
          cache: upgrade
          programs: "true"
      - run: sudo --preserve-env env "PATH=$PATH" cargo xtask up --number 9
      - run: >-
          sudo --preserve-env env "PATH=$PATH"
          cargo system-test -p standby-e2e --test scenarios -- --keep upgrade_with_backups,upgrade_with_relay
      - name: Return the caches to the runner
        if: always()
        run: sudo chown -R "$USER" target ~/.cargo ~/.cache
