name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/nightly.yaml

  # Natively, because jemalloc and ring need a C compiler for the target.
  compile:
    strategy:
      fail-fast: false
      matrix:
        include:
          - {arch: amd64, runner: ubuntu-24.04, target: x86_64-unknown-linux-gnu}
          - {arch: arm64, runner: ubuntu-24.04-arm, target: aarch64-unknown-linux-gnu}
    runs-on: ${{ matrix.runner }}
    # No test has run on arm64. If it does not compile, the release has amd64 alone.
    continue-on-error: ${{ matrix.arch != 'amd64' }}
    timeout-minutes: 90
    env:
      TARGET: ${{ matrix.target }}
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Install Rust
        run: |
          rustup toolchain install 1.95.0 --profile minimal
      - name: Compile static binaries
        env:
          RUSTFLAGS: -C target-feature=+crt-static
        run: |
          cargo build --locked --release --target "$TARGET" -p standby-operator -p standby-node -p standby-kubectl
          mkdir binaries
          cp "target/$TARGET/release"/{standby-operator,standby-node,kubectl-standby} binaries
      - name: Check that they start and have the tag's version
        run: |
          for binary in binaries/*; do
            test "$("$binary" --version | awk '{print "v" $NF}')" = "$GITHUB_REF_NAME"
          done
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.arch }}
          path: binaries
          if-no-files-found: error

  publish:
    needs: [test, compile]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version: "1.26"
          cache: false
      - uses: actions/download-artifact@v4
        with:
          path: binaries
      - name: Install Rust and skopeo
        run: |
          rustup toolchain install 1.95.0 --profile minimal
          sudo apt-get update -qq
          sudo apt-get install -y -qq --no-install-recommends skopeo
      - name: Package
        run: |
          registry="ghcr.io/${GITHUB_REPOSITORY_OWNER,,}"
          echo "REGISTRY=$registry" >> "$GITHUB_ENV"
          directories=(binaries/*)
          cargo xtask dist "${directories[@]/#/--binaries=}" \
            --registry "$registry" --repository "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
      - name: Push the images
        env:
          TOKEN: ${{ github.token }}
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$TOKEN"
          version="${GITHUB_REF_NAME#v}"
          for name in standby-operator standby-node; do
            image="$REGISTRY/$name:$version"
            variants=()
            for directory in binaries/*; do
              arch="${directory#binaries/}"
              variants+=("$image-$arch")
              skopeo copy "oci-archive:dist/$name-$version-$arch.tar" "docker://$image-$arch"
            done
            docker buildx imagetools create --tag "$image" "${variants[@]}"
          done
      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          gh release create "$GITHUB_REF_NAME" dist/* --verify-tag \
            --notes "See the [changelog]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md)."

  manual:
    needs: publish
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    permissions:
      contents: read
      pages: write
      id-token: write
    environment: github-pages
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
      - name: Build the site
        run: |
          rustup toolchain install 1.95.0 --profile minimal
          cargo xtask manual --to _site
      - uses: actions/upload-pages-artifact@v3
      - uses: actions/deploy-pages@v4
