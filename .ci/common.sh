# shellcheck shell=bash
# Sourced by the scripts that run Cargo, from the root of the checkout.

# shellcheck source=path.sh
source .ci/path.sh

# A CI job has a new clone, so it keeps the built dependencies in the cache. It has no use for incremental builds.
if [[ -v CI ]]; then
  export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$cache/target} CARGO_INCREMENTAL=0
  # Cargo goes by the times of files, and would take another clone's newer build for that of this one.
  if [[ $(readlink "$CARGO_TARGET_DIR/checkout") != "$PWD" ]]; then
    [[ ! -d $CARGO_TARGET_DIR ]] || cargo clean --workspace --quiet
    mkdir -p "$CARGO_TARGET_DIR" && ln -sfn "$PWD" "$CARGO_TARGET_DIR/checkout"
  fi
fi
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")

# usage: marked REGEX
# Prints a filterset of the tests with an `#[ignore = "reason"]` that matches. Nextest does not know the reasons.
marked() {
  local names
  names=$(grep -rhE -A3 --include='*.rs' '^ *#\[ignore = ' src crates cli tests | awk -F '"' -v wanted="$1" '
    /#\[ignore = / { is_wanted = $2 ~ wanted }
    is_wanted && match($0, /fn [a-z0-9_]+/) { print substr($0, RSTART + 3, RLENGTH - 3); is_wanted = 0 }
  ' | paste -sd '|')
  echo "test(/(^|::)($names)\$/)"
}

# usage: run_tests FILTERSET NEXTEST_OPTION...
# Builds the node, and runs those of the tests that this user can run.
run_tests() {
  local filter=$1 privileged
  shift
  # Nextest runs the union of its filtersets.
  if [[ " $*" == *' -E'* || " $*" == *' --filterset'* ]]; then
    echo "error: a filterset would not narrow this run; name the tests instead, as in cluster::kill" >&2
    return 2
  fi
  if ((EUID != 0)); then
    privileged=$(marked 'needs root$')
    unshare --user --map-root-user --mount true 2>/dev/null || privileged+=' | test(/^storage::disk_full::/)'
    echo "The tests that need root are skipped."
    filter="($filter) - ($privileged)"
  fi
  cargo build --locked --quiet &&
    PILGRIMAGE_BIN=$target/debug/pilgrimage cargo nextest run --locked --run-ignored all -E "$filter" "$@"
}
