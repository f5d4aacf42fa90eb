name: Set up
description: Installs the toolchains and restores the build caches.

inputs:
  cache:
    description: The name of the cache. Jobs that compile the same things share one.
    required: true
  programs:
    description: Whether the job runs Go programs, Python or the local Kubernetes.
    default: "false"

runs:
  using: composite
  steps:
    # A runner guarantees only 14 GB, which the builds, the programs and the tests' volumes exceed.
    - if: inputs.programs == 'true'
      shell: bash
      run: |
        sudo rm -rf /usr/local/lib/android /usr/share/dotnet /usr/local/.ghcup /usr/share/swift /opt/hostedtoolcache/CodeQL
        df -h .
    - shell: bash
      run: rustup toolchain install 1.100.1 --profile minimal --component clippy,rustfmt
    - uses: Swatinem/rust-cache@v2
      with:
        shared-key: ${{ inputs.cache }}
    - if: inputs.programs == 'true'
      uses: actions/setup-go@v7
      with:
        go-version: "1.27"
        cache: false
    - if: inputs.programs == 'true'
      uses: actions/setup-python@v7
      with:
        python-version-file: .python-version
    - if: inputs.programs == 'true'
      uses: mamba-org/setup-micromamba@v3
    # Kubernetes, etcd and Helm, and the dependencies of the images.
    - if: inputs.programs == 'true'
      uses: actions/cache@v6
      with:
        path: |
          ~/.cache/standby/bin
          ~/.cache/standby/released
          ~/.cache/standby/target
        key: programs-${{ inputs.cache }}-${{ hashFiles('e2e/go/**', 'e2e/base/src/go*', 'e2e/dist/src/programs/**', 'Cargo.lock') }}
        restore-keys: programs-${{ inputs.cache }}-
