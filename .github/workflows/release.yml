# Every push to main is tested and soaked; when its commits ask for a release (the rule is in .ci/release), the version is
# raised, committed, tagged and pushed, and the notes and the packages of that tag become a GitHub release. Nothing
# goes to PyPI, npm or an image registry. Publishing to crates.io is optional and comes last.
name: release

on:
  push:
    branches: [main]

permissions:
  contents: read

# One release at a time, none cut short: a tag without its binary would be half a release.
concurrency:
  group: release
  cancel-in-progress: false

jobs:
  test:
    # The release commit differs from a tested one in its version alone.
    if: "${{ !startsWith(github.event.head_commit.message, 'chore: release v') }}"
    uses: ./.github/workflows/ci.yml

  # A push that releases nothing needs no soak.
  plan:
    needs: test
    runs-on: ubuntu-latest
    timeout-minutes: 5
    outputs:
      verdict: ${{ steps.plan.outputs.verdict }}
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - id: plan
        run: |
          plan=$(.ci/release --dry-run)
          echo "verdict=${plan%% *}" >>"$GITHUB_OUTPUT"

  soak:
    needs: plan
    if: ${{ needs.plan.outputs.verdict == 'release' }}
    uses: ./.github/workflows/soak.yml

  version:
    needs: soak
    runs-on: ubuntu-latest
    timeout-minutes: 10
    permissions:
      contents: write
    outputs:
      tag: ${{ steps.release.outputs.tag }}
    steps:
      - uses: actions/checkout@v5
        with:
          # The rule reads the history since the last tag.
          fetch-depth: 0
      # The stamps of .ci/run all, without which nothing is released.
      - uses: actions/download-artifact@v5
        with:
          name: passed
          path: target/passed
      - name: Raise the version, tag it and push both
        id: release
        run: |
          git config user.name "github-actions[bot]"
          git config user.email "41898282+github-actions[bot]@users.noreply.github.com"
          .ci/release --push

  server:
    needs: version
    if: ${{ needs.version.outputs.tag != '' }}
    strategy:
      matrix:
        include:
          - { machine: x86_64, runner: ubuntu-24.04 }
          - { machine: aarch64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    # A binary can need a glibc as new as the one it is built with. Debian 12's is older than the runner's.
    container: rust:1-bookworm
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v5
        with:
          ref: ${{ needs.version.outputs.tag }}
          persist-credentials: false
      - run: apt-get update -qq && apt-get install -y -qq --no-install-recommends python3-venv kcat
      - run: rustup component add llvm-tools
      - run: .ci/build-dist
      - name: Build the archive and the wheel
        run: |
          .ci/release --package target/dist/pilgrimage dist
      - name: Install both and run the first example
        run: tests/packages/run target/dist/pilgrimage
      - uses: actions/upload-artifact@v4
        with:
          name: server-${{ matrix.machine }}
          path: dist
          if-no-files-found: error

  macos:
    needs: version
    if: ${{ needs.version.outputs.tag != '' }}
    runs-on: macos-15
    # The port is experimental: if this fails, the release has no archive for macOS.
    continue-on-error: true
    timeout-minutes: 90
    env:
      TAG: ${{ needs.version.outputs.tag }}
    steps:
      - uses: actions/checkout@v5
        with:
          ref: ${{ needs.version.outputs.tag }}
          persist-credentials: false
      - run: rustup update stable
      - name: Build the archive for macOS
        run: |
          cargo build --profile dist --locked
          name=pilgrimage-$TAG-aarch64-apple-darwin
          mkdir -p "target/$name" dist
          cp target/dist/pilgrimage README.md LICENSE CHANGELOG.md "target/$name"
          "target/$name/pilgrimage" start --test-mode
          # Without the variable, Apple's tar adds files for extended attributes.
          COPYFILE_DISABLE=1 tar -czf "dist/$name.tar.gz" -C target "$name"
      - uses: actions/upload-artifact@v4
        with:
          name: macos
          path: dist
          if-no-files-found: error

  image:
    needs: [version, server]
    strategy:
      matrix:
        include:
          - { machine: x86_64, runner: ubuntu-24.04 }
          - { machine: aarch64, runner: ubuntu-24.04-arm }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 20
    env:
      TAG: ${{ needs.version.outputs.tag }}
      MACHINE: ${{ matrix.machine }}
    steps:
      - uses: actions/checkout@v5
        with:
          ref: ${{ needs.version.outputs.tag }}
          persist-credentials: false
      - uses: actions/download-artifact@v5
        with:
          name: server-${{ matrix.machine }}
          path: ${{ runner.temp }}/server
      - name: Build the image and start a node in it
        run: |
          # The archive's binary takes the place of the Dockerfile's stage `build`.
          stage=$RUNNER_TEMP/stage
          mkdir -p "$stage/build/target/release" dist
          tar -xzf "$RUNNER_TEMP"/server/*.tar.gz --strip-components=1 -C "$stage/build/target/release"
          docker buildx build --load --build-context "build=$stage" --tag "pilgrimage:$TAG" .
          docker run --rm "pilgrimage:$TAG" start --test-mode
          docker save --output "dist/pilgrimage-image-$TAG-$MACHINE.tar" "pilgrimage:$TAG"
          gzip dist/*.tar
      - uses: actions/upload-artifact@v4
        with:
          name: image-${{ matrix.machine }}
          path: dist
          if-no-files-found: error

  clients:
    needs: version
    if: ${{ needs.version.outputs.tag != '' }}
    runs-on: ubuntu-latest
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v5
        with:
          ref: ${{ needs.version.outputs.tag }}
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - name: Build the clients
        run: |
          tools=$(.ci/install-tools sdk/python/tests)
          (cd sdk/python && "$tools/venv/bin/python" -m hatchling build --directory ../../dist)
          (cd sdk/typescript && npm ci --ignore-scripts && npm pack --pack-destination ../../dist)
      - uses: actions/upload-artifact@v4
        with:
          name: clients
          path: dist
          if-no-files-found: error

  publish:
    needs: [version, server, macos, image, clients]
    runs-on: ubuntu-latest
    timeout-minutes: 20
    permissions:
      contents: write
    env:
      TAG: ${{ needs.version.outputs.tag }}
    steps:
      - uses: actions/checkout@v5
        with:
          ref: ${{ needs.version.outputs.tag }}
          persist-credentials: false
      - uses: actions/download-artifact@v5
        with:
          pattern: "!passed"
          path: dist
          merge-multiple: true
      - name: Publish the notes and the packages
        run: |
          cd dist
          for file in *; do
            [[ $file == *.sha256 || -e $file.sha256 ]] || sha256sum "$file" >"$file.sha256"
          done
          sha256sum --check --quiet ./*.sha256
          gh release create "$TAG" --verify-tag --notes-from-tag --title "$TAG" ./*
        env:
          GH_TOKEN: ${{ github.token }}

  # Off by default: the name `pilgrimage` on crates.io belongs to another project. As a separate job it can fail,
  # and be run again, without affecting the release.
  crates:
    needs: [version, publish]
    if: ${{ vars.PUBLISH_CRATES == 'true' }}
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          ref: ${{ needs.version.outputs.tag }}
          persist-credentials: false
      - name: Publish the crates
        run: cargo publish --workspace --locked
        env:
          CARGO_REGISTRY_TOKEN: ${{ secrets.CARGO_REGISTRY_TOKEN }}
