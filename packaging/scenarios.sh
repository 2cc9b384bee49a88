# What packaging/check does with an installed package: bash scenarios.sh FUNCTION [BROKER_ARGUMENT...]
#
# It runs in a network namespace with `milena` on the PATH.
# The GitHub workflow also runs it on a Mac.
set -euo pipefail
here=$(dirname "$0")
server=(milena "${@:2}")
log=$(mktemp)
trap '(($? == 0)) || { echo "failed; the log ends with:"; tail "$log"; }; rm "$log"' EXIT

# Repeats a command until it succeeds, for up to a minute.
eventually() {
    local deadline=$((SECONDS + 60))
    until "$@" &>/dev/null; do
        kill -0 "$broker"
        ((SECONDS < deadline)) || { echo "timed out: $*"; return 1; }
        sleep 0.2
    done
}

start() {
    "${server[@]}" &>>"$log" &
    broker=$!
    eventually milena topics list
}

stop() {
    kill "$broker"
    wait "$broker"
}

# expect OUTPUT COMMAND...
expect() {
    local output
    output=$(timeout 120 "${@:2}")
    [[ $output == "$1" ]] || { echo "${*:2}: expected '$1', but got '$output'"; return 1; }
}

first_example() {
    start
    expect 'dear Milena' bash -ec "$(grep -m 2 -E 'milena (produce|consume) ' "$here/README.md")"
    stop
}

record_is_kept() {
    start
    expect 'dear Milena' milena consume letters --until-end
    stop
}

"$1"
echo "ok: $1 with $(milena --version)"
