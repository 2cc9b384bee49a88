# Shared by .ci/run and .ci/full.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# Each profile is built once, so incremental state would only cost time and disk space.
export CARGO_INCREMENTAL=0
# The clients take a few hundred MB, and are kept between runs.
export MILENA_CLIENTS_CACHE="${MILENA_CLIENTS_CACHE:-$HOME/.cache/milena-clients}"

scratch=$(mktemp -d)
trap 'wait; printf "\n== times\n"; cat "$scratch/times"; echo "total: $SECONDS s"; rm -rf "$scratch"' EXIT
touch "$scratch/times"

# step NAME COMMAND...: runs a command and records its time.
step() {
    local name=$1 began=$SECONDS status=0
    shift
    printf '\n== %s\n' "$name"
    "$@" || status=$?
    printf '%5d s  %s%s\n' $((SECONDS - began)) "$name" "$( ((status == 0)) || echo ' FAILED')" >>"$scratch/times"
    return $status
}

# side_by_side FIRST SECOND: runs two functions at the same time, and fails if either fails. The output of the
# second is printed when both have ended.
side_by_side() {
    local first second status=0
    "$1" &
    first=$!
    "$2" >"$scratch/second.log" 2>&1 &
    second=$!
    wait $first || status=$?
    wait $second || status=$?
    cat "$scratch/second.log"
    return $status
}
