# shellcheck shell=bash
# How .ci/run runs a step, and the environment of all steps.
export CI=true MAKEFLAGS=--no-print-directory PIP_DISABLE_PIP_VERSION_CHECK=1
export PYTEST_ADDOPTS="--durations=10 ${PYTEST_ADDOPTS:-}"
unset PYTHONDONTWRITEBYTECODE # Each process starts sooner if its modules are compiled once.

# An ordinary user must be able to read the wheel that is installed here.
SCRATCH=$(mktemp -d)
chmod 755 "$SCRATCH"
trap 'rm -rf "$SCRATCH"' EXIT

# Runs a command and prints its time. A failure does not stop the later steps; `finish` reports it.
step() {
    local began=$SECONDS code
    echo "=== $*"
    # In a condition, `set -e` would be off in the whole step.
    set +e
    (set -e && "$@")
    code=$?
    set -e
    [ $code = 0 ] || echo "=== failed: $*" | tee -a "$SCRATCH/failed"
    echo "=== $((SECONDS - began)) s: $*"
}

finish() {
    echo "=== $SECONDS s in all"
    if [ -e "$SCRATCH/failed" ]; then
        cat "$SCRATCH/failed"
        exit 1
    fi
}

# Starts the nine containers, measures them, checks that their object store is MinIO, and removes them.
sim_up() {
    local output
    make sim-up sim-ping
    output=$(sh scripts/test-storage.sh)
    echo "$output"
    make sim-reset
    [[ $output == "store  MinIO,"* ]] || { echo "the object store is not MinIO; \`make build\` says why" >&2 && false; }
}
