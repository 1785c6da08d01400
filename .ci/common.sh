# shellcheck shell=bash
# Sourced by .ci/test and .ci/soak, from the root of the checkout.

# shellcheck source=path.sh
source .ci/path.sh

# Nextest runs the union of its filtersets, and run_tests passes one of its own.
for argument in "$@"; do
  if [[ $argument == -E* || $argument == --filterset* ]]; then
    echo "error: a filterset would not narrow this run; name the tests instead, as in cluster::kill" >&2
    exit 2
  fi
done

cache=$(realpath -m "${XDG_CACHE_HOME:-$HOME/.cache}/pilgrimage")
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-$cache/target}")
export CARGO_TARGET_DIR
# Incremental builds are slower the first time, and make the cache several times as large.
export CARGO_INCREMENTAL=${CARGO_INCREMENTAL:-0}

step_times=()
test_report=

# Runs a command and notes how long it took, also if it fails. The command does not inherit the lock on the cache.
step() {
  local began=$SECONDS status=0 command=$*
  printf '\n== %.120s\n' "$command"
  "$@" 9>&- || status=$?
  step_times+=("$(printf '%6d s  %.60s' $((SECONDS - began)) "$command")")
  return "$status"
}

print_times() {
  local status=$?
  [[ ! -s $test_report ]] || .ci/slowest-tests "$test_report" || true
  printf '\n== The steps\n'
  printf '%s\n' "${step_times[@]}"
  printf '%6d s  in all: %s\n' "$SECONDS" "$( ((status)) && echo FAILED || echo passed)"
}
trap print_times EXIT

# Continues in a copy of the checkout. Cargo recognises unchanged sources by their path and modification time,
# which differ in every clone; in the copy they change only with a file's content. One run uses it at a time.
enter_copy() {
  mkdir -p "$cache/checkout"
  exec 9>"$cache/checkout.lock"
  flock --nonblock 9 || {
    echo "Waiting for another run that uses $cache/checkout"
    flock 9
  }
  rsync --recursive --links --perms --checksum --delete --delete-excluded \
    --exclude=/.git --exclude-from=.gitignore ./ "$cache/checkout/"
  cd "$cache/checkout" || exit
}

# Prints the name and the reason of each test marked `#[ignore = "reason"]`. Nextest does not show reasons.
ignored_tests() {
  grep -rhE -A3 --include='*.rs' '^ *#\[ignore = ' src crates cli tests |
    awk -F '"' '
      /#\[ignore = / { reason = $2 }
      reason && match($0, /fn [a-z0-9_]+/) { print substr($0, RSTART + 3, RLENGTH - 3), reason; reason = "" }
    '
}

# usage: marked REGEX
# Prints a filterset of the tests whose reason matches.
marked() {
  local name reason names=()
  while read -r name reason; do
    [[ ! $reason =~ $1 ]] || names+=("$name")
  done < <(ignored_tests)
  local IFS='|'
  echo "test(/(^|::)(${names[*]})\$/)"
}

# usage: run_tests FILTERSET NEXTEST_OPTION...
# Runs those of the tests that this user can run, and names the others.
run_tests() {
  local filter=$1 privileged
  shift
  if ((EUID != 0)); then
    privileged=$(marked 'needs root$')
    unshare --user --map-root-user --mount true 2>/dev/null || privileged+=' | test(/^storage::disk_full::/)'
    printf '\n== SKIPPED, because they need root\n'
    cargo nextest list --workspace --locked --test it --run-ignored all -E "($filter) & ($privileged)"
    filter="($filter) - ($privileged)"
  fi
  # Each run starts without this folder, because the copy leaves out what Git ignores.
  test_report=target/nextest/${NEXTEST_PROFILE:-default}/junit.xml
  step cargo nextest run --workspace --locked "$@" --run-ignored all -E "$filter"
}
