# The tests with many more rounds and seeds than a merge can wait for.
name: soak

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  parts:
    runs-on: ubuntu-latest
    timeout-minutes: 5
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - id: list
        run: echo "names=$(.ci/soak --list | jq -Rnc '[inputs]')" >>"$GITHUB_OUTPUT"

  soak:
    needs: parts
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(needs.parts.outputs.names) }}
    runs-on: ubuntu-latest
    # The part's 45 minutes, and a build if the cache has none.
    timeout-minutes: 75
    env:
      PART: ${{ matrix.part }}
    steps:
      - uses: actions/checkout@v5
        with:
          # The rolling upgrades build earlier commits.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/cache/restore@v4
        with:
          path: |
            ~/.cargo/registry
            ~/.cargo/bin/cargo-nextest
            ~/.cache/pilgrimage
          key: cargo-${{ runner.os }}-${{ github.sha }}
          restore-keys: cargo-${{ runner.os }}-
      # For the Kubernetes tests and the type check for macOS.
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      # As root: networks are cut and disks filled in namespaces of their own.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/soak "$PART"
