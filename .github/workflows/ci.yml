name: ci

on:
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cargo/registry
            ~/.cargo/bin/cargo-nextest
            ~/.cache/pilgrimage
          # A pull request finds the cache of its base, so it saves none that could evict those of main.
          key: cargo-${{ runner.os }}-${{ github.event.pull_request.base.sha || github.sha }}
          restore-keys: cargo-${{ runner.os }}-
      # As root: networks are cut and disks filled in namespaces of their own. A push may be released, so it runs every slice.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/run ${{ github.event_name == 'push' && 'all' || '' }}
      # The cache is saved by the runner's own user.
      - run: sudo chown -R "$USER" ~/.cache/pilgrimage ~/.cargo
      - uses: actions/upload-artifact@v4
        with:
          name: passed
          path: target/passed

  # The README's commands, for a user without root who has only Rust and a C compiler.
  newcomer:
    runs-on: ubuntu-latest
    container: rust:1-slim-bookworm
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: useradd --create-home newcomer && chown -R newcomer .
      - run: runuser -u newcomer -- cargo run -- start --test-mode
      - run: runuser -u newcomer -- cargo test

  # The full suite needs Linux, so this tests the code that differs and starts a node.
  macos:
    runs-on: macos-15
    # The port is experimental, and must not hold up a release for Linux.
    continue-on-error: true
    timeout-minutes: 90
    env:
      CARGO_INCREMENTAL: 0
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup update stable
      - name: Start a node with a terminal's limit of open files
        run: |
          cargo build --locked
          ulimit -Sn 256
          target/debug/pilgrimage start --test-mode
      - run: cargo test --locked --no-fail-fast -p pilgrimage-storage -p pilgrimage-cluster
