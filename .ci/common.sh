# shellcheck shell=bash
# Sourced by .ci/test and .ci/soak, from the root of the checkout.

CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-${XDG_CACHE_HOME:-$HOME/.cache}/pilgrimage/target}")
export CARGO_TARGET_DIR
# Incremental compilation makes a first build slower, and in CI every build is a first one.
export CARGO_INCREMENTAL=0
# With huge pages for their allocator, rustc, Clippy and rustdoc run faster.
export MALLOC_CONF=${MALLOC_CONF:-thp:always,metadata_thp:always}

# Runs a command and prints how long it took. The command does not inherit the lock on the cache.
step() {
  local began=$SECONDS
  printf '\n== %s\n' "$*"
  "$@" 9>&-
  printf '== %d s\n' $((SECONDS - began))
}

# Checkouts share the cache, but Cargo tells their sources apart by modification time only, and test
# binaries contain the path of their checkout. So one checkout uses the cache at a time, and after
# another one it touches its sources. (`cargo clean --workspace` would also remove the dependency `log`,
# which has the name of a benchmark.)
claim_cache() {
  mkdir -p "$CARGO_TARGET_DIR"
  exec 9>"$CARGO_TARGET_DIR/checkout.lock"
  flock --nonblock 9 || {
    echo "Waiting for another run that uses $CARGO_TARGET_DIR"
    flock 9
  }
  # Cargo does not notice a change of the wrapper either.
  local stamp=$CARGO_TARGET_DIR/checkout owner
  owner=$(sha256sum "$PWD/.ci/rustc")
  if [[ ! -e $stamp || $(<"$stamp") != "$owner" ]]; then
    find src cli tests examples benches -name '*.rs' -exec touch {} +
    # Its path is part of the artefacts' names: a fixed one keeps the cache from growing with each checkout.
    cp .ci/rustc "$CARGO_TARGET_DIR/rustc"
    echo "$owner" >"$stamp"
  fi
}

# Builds the tests and the examples. Later Cargo commands get the same wrapper, so they rebuild nothing.
build_tests() {
  export RUSTC_WORKSPACE_WRAPPER=$CARGO_TARGET_DIR/rustc
  step cargo test --workspace --locked --no-run
}

# Prints the name and the reason of each test marked `#[ignore = "reason"]`. Nextest does not show reasons.
ignored_tests() {
  grep -rhE -A3 --include='*.rs' '^ *#\[ignore = ' src cli tests |
    awk -F '"' '
      /#\[ignore = / { reason = $2 }
      reason && match($0, /fn [a-z0-9_]+/) { print substr($0, RSTART + 3, RLENGTH - 3), reason; reason = "" }
    '
}

# usage: run_tests [NEXTEST_OPTION...]
# Runs every test that this user can run, and names the others. Root runs those that are ignored with
# "needs root", and .ci/soak those whose reason starts with "soak:". "soak: needs root" takes both.
run_tests() {
  local filter='all()' name reason
  printf '\n== cargo nextest run\n'
  while read -r name reason; do
    case $reason in
      'needs root') ((EUID == 0)) && continue ;;
      'soak: needs root') ((EUID == 0)) && [[ -v PILGRIMAGE_SOAK ]] && continue ;;
      soak:*) [[ -v PILGRIMAGE_SOAK ]] && continue ;;
    esac
    echo "SKIP $name ($reason)"
    filter+=" - test(/(^|::)$name\$/)"
  done < <(ignored_tests)
  if ((EUID != 0)) && ! unshare --user --map-root-user --mount true 2>/dev/null; then
    echo "SKIP disk_full::* (needs root where unprivileged user namespaces are forbidden)"
    filter+=' - (binary(it) & test(/^disk_full::/))'
  fi
  cargo nextest run --workspace --locked --run-ignored all -E "$filter" "$@" 9>&-
}
