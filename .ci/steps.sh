# Shared by .ci/run and .ci/full.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

# Start the script again in the shared build directory.
[[ ${MILENA_BUILD_TREE-} -ef . ]] || exec .ci/exec bash ".ci/$(basename "$0")" "$@"

# Cargo never deletes the results of earlier versions, features and compilers.
if [[ -d target ]] && (($(df --output=avail --block-size=1G target | tail -n 1) < 10)); then
    echo "less than 10 GiB are free; deleting $PWD/target"
    rm -rf target
fi

# The suites must test this tree's binary.
unset MILENA_BIN MILENA_BIN_BEFORE
# With a trap, bash waits for the running step, which still uses the build directory.
trap 'exit 143' TERM

scratch=$(mktemp -d)
trap 'printf "\n== times\n"; cat "$scratch/times"; echo "total: $SECONDS s"; rm -rf "$scratch"' EXIT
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
