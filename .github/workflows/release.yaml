name: Release

# A tag tests and publishes. A run that is started by hand only builds and packages.
on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    if: github.event_name == 'push'
    uses: ./.github/workflows/nightly.yaml

  # Natively, because jemalloc and AWS-LC need a C compiler for the target.
  compile:
    strategy:
      fail-fast: false
      matrix:
        include:
          - {arch: amd64, runner: ubuntu-24.04}
          - {arch: arm64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    # No test has run on arm64 hardware. If it does not compile, the release has amd64 alone.
    continue-on-error: ${{ matrix.arch != 'amd64' }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Compile static binaries
        run: docker build -f operator/Dockerfile --target binaries --output binaries .
      - name: Check that they start, and have the version of the chart and the tag
        run: |
          version=$(sed -n 's/^appVersion: //p' charts/standby/Chart.yaml)
          for binary in binaries/*; do
            test "$("$binary" --version | awk '{print $NF}')" = "$version"
          done
          test "$GITHUB_REF_TYPE" != tag || test "$GITHUB_REF_NAME" = "v$version"
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.arch }}
          path: binaries
          if-no-files-found: error

  package:
    needs: compile
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    services:
      registry:
        image: registry:3
        ports: ["5000:5000"]
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      # It provides Helm and mdBook.
      - uses: mamba-org/setup-micromamba@v3
      - uses: actions/download-artifact@v8
        with:
          name: amd64
          path: binaries/amd64
      - uses: actions/download-artifact@v8
        continue-on-error: true
        with:
          name: arm64
          path: binaries/arm64
      - name: Install Rust
        run: rustup toolchain install 1.100.1 --profile minimal
      - name: Package
        run: |
          directories=(binaries/*)
          cargo xtask dist "${directories[@]/#/--binaries=}" \
            --registry "ghcr.io/${GITHUB_REPOSITORY_OWNER,,}" --repository "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
      - name: Push to a registry on this runner, as a rehearsal
        run: .github/scripts/push.sh dist localhost:5000/rehearsal
      - name: Check that the manual builds
        run: cargo xtask manual --to _site
      - uses: actions/upload-artifact@v7
        with:
          name: dist
          path: dist
          if-no-files-found: error

  publish:
    if: github.event_name == 'push'
    needs: [test, package]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          name: dist
          path: dist
      - name: Push the images and the charts
        env:
          TOKEN: ${{ github.token }}
        run: |
          # skopeo reads Docker's credentials.
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$TOKEN"
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<< "$TOKEN"
          .github/scripts/push.sh dist "ghcr.io/${GITHUB_REPOSITORY_OWNER,,}"
      - name: Create the release, with the plugin and the other files
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          # GitHub's form for a new release creates it together with the tag.
          if gh release view "$GITHUB_REF_NAME" > /dev/null 2>&1; then
            gh release upload "$GITHUB_REF_NAME" dist/* --clobber
            exit
          fi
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
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
      - name: Build the site
        run: |
          rustup toolchain install 1.100.1 --profile minimal
          cargo xtask manual --to _site
      - uses: actions/upload-pages-artifact@v5
      - uses: actions/deploy-pages@v5
