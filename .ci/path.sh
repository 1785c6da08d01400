# shellcheck shell=bash
# Sourced by the other scripts. Prefers the programs that .ci/install installed because the system's were missing or too old.

cache=$(realpath -m "${XDG_CACHE_HOME:-$HOME/.cache}/pilgrimage")
pinned=$cache/bin
export PATH=$pinned:$PATH
