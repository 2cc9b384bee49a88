# The checks of every commit, and the packages. Check a change to this file with actionlint.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  workflow_dispatch:
  # A new version of a dependency can break programs that use Milena, without a commit of ours.
  schedule:
    - cron: "17 4 * * 1"

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

defaults:
  run:
    shell: bash

env:
  # The rust-version of Cargo.toml. It is fixed, because a new clippy can fail unchanged code.
  RUSTUP_TOOLCHAIN: "1.100"
  # The runners have little disk space.
  CARGO_INCREMENTAL: "0"
  CARGO_PROFILE_DEV_DEBUG: "false"

jobs:
  checks:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: "25"
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          cache: false
      - uses: actions/setup-node@v5
        with:
          node-version: "26"
      - uses: mamba-org/setup-micromamba@v2
      # The runner's image has Maven and Chromium.
      - name: Install the tools
        run: |
          rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
          sudo apt-get update
          sudo apt-get install --yes kcat nginx tmux faketime
          sudo DEBIAN_FRONTEND=noninteractive apt-get install --yes krb5-kdc krb5-admin-server krb5-user libsasl2-modules-gssapi-mit
      - name: Allow user namespaces, in which the tests mount small disks
        run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - run: .ci/run
      - run: .ci/full clients overload-short
        if: github.event_name != 'pull_request'

  hosts:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    env:
      # A new user has the newest compiler, too.
      RUSTUP_TOOLCHAIN: stable
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: .ci/full hosts

  macos:
    if: github.event_name != 'schedule'
    runs-on: macos-15
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: ulimit -n 10240 && cargo test --locked --no-fail-fast

  packages:
    if: github.event_name != 'pull_request' && github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 260
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      # The runner's image has Helm.
      - name: Install the tools
        run: |
          rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component llvm-tools \
            --target aarch64-unknown-linux-gnu,aarch64-apple-darwin
          sudo apt-get update
          sudo apt-get install --yes build-essential openssl unzip qemu-user libc6-arm64-cross debhelper buildah
      - run: packaging/build
        env:
          MILENA_BASE_IMAGE: docker.io/library/debian:trixie-slim
      - uses: actions/upload-artifact@v6
        with:
          name: packages
          path: target/packages
          if-no-files-found: error

  macos-packages:
    needs: packages
    runs-on: macos-15
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: actions/download-artifact@v7
        with:
          name: packages
          path: target/packages
      - name: Run the README's first example with the archive
        run: |
          brew install bash coreutils
          mkdir target/work
          cp packaging/scenarios.sh README.md target/work
          cd target/work
          tar -xf ../packages/milena-*-macos-aarch64.tar.gz --strip-components 1
          PATH=$PWD/bin:$(brew --prefix coreutils)/libexec/gnubin:$PATH
          "$(brew --prefix)/bin/bash" scenarios.sh first_example
          "$(brew --prefix)/bin/bash" scenarios.sh record_is_kept
      - name: Test the wheel
        run: |
          pip install confluent-kafka==2.17.0 pytest==9.2.0 target/packages/milena-*-macosx_*.whl
          cp -r python/tests "$RUNNER_TEMP/tests"
          cd "$RUNNER_TEMP" && pytest -q tests
