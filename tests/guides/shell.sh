# shellcheck shell=bash
# What a reader does besides typing the examples. `run` sources this, and sets BINARY.
set -euo pipefail

node=

# The reader stops the running node, starts the next in another terminal, and waits until it is ready.
start_node() {
  stop_node
  : >node.out
  "$BINARY" start "$@" >node.out 2>node.log &
  node=$!
  until grep -q 'ready\.' node.out; do
    kill -0 "$node" 2>/dev/null || return 1
    sleep 0.1
  done
}

stop_node() {
  [[ -n $node ]] || return 0
  kill "$node"
  wait "$node"
  node=
}

pilgrimage() {
  if [[ $1 == start ]]; then start_node "${@:2}"; else "$BINARY" "$@"; fi
}

# An HTTP error fails the example, unless the page shows the output. The reader ends a stream, which has -N, after a while.
curl() {
  local options=(--silent --show-error)
  [[ -n ${SHOWS_OUTPUT:-} ]] || options+=(--fail-with-body)
  if [[ $1 == -N ]]; then
    command curl "${options[@]}" --max-time 3 "$@" || (($? == 28))
  else
    command curl "${options[@]}" "$@"
  fi
}
