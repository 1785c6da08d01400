# Every push to main is tested; when its commits ask for a release (the rule is in .ci/release), the version is
# raised, committed, tagged and pushed, and the binary and the notes are published from that tag. Publishing to
# crates.io is optional and comes last.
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

  version:
    needs: test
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
      - name: Raise the version, tag it and push both
        id: release
        run: |
          git config user.name "github-actions[bot]"
          git config user.email "41898282+github-actions[bot]@users.noreply.github.com"
          .ci/release --push

  publish:
    needs: version
    if: ${{ needs.version.outputs.tag != '' }}
    runs-on: ubuntu-latest
    timeout-minutes: 60
    permissions:
      contents: write
    env:
      TAG: ${{ needs.version.outputs.tag }}
    steps:
      - uses: actions/checkout@v5
        with:
          ref: ${{ needs.version.outputs.tag }}
          persist-credentials: false
      - name: Build the binary
        run: |
          cargo build --release --locked
          name="pilgrimage-$TAG-x86_64-unknown-linux-gnu"
          # Outside the checkout, where the archive cannot end up in a package.
          mkdir "$RUNNER_TEMP/$name"
          cp target/release/pilgrimage README.md LICENSE CHANGELOG.md "$RUNNER_TEMP/$name"
          cd "$RUNNER_TEMP"
          tar -czf "$name.tar.gz" "$name"
          sha256sum "$name.tar.gz" >"$name.tar.gz.sha256"
      - name: Publish the notes and the binary
        run: |
          gh release create "$TAG" --verify-tag --notes-from-tag --title "$TAG" \
            "$RUNNER_TEMP"/pilgrimage-*.tar.gz "$RUNNER_TEMP"/pilgrimage-*.sha256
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
