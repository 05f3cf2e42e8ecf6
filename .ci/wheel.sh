# shellcheck shell=bash
# The steps that test Crosswind as a user has it: installed from the wheel, away from the sources.
INSTALLED=$SCRATCH/installed
BIN=$INSTALLED/env/bin
# The broken stores on hosts, but for those that need /dev/fuse, which some machines keep for root.
WITHOUT_ROOT="test_broken_stores_on_hosts.py and not (power-off or disk or bit-rot or crash-point)"

# Installs beside the wheel, with each dependency at its lower bound in pyproject.toml.
install_lowest() {
    grep -oE '"[A-Za-z][][A-Za-z0-9_-]*>=[0-9.]+' pyproject.toml | sed -E 's/"|\[.*\]//g; s/>=/==/' >"$INSTALLED/lowest.txt"
    "$BIN/pip" install -q -c "$INSTALLED/lowest.txt" "$@"
}

# Gives the tests in this environment their time limits. It leaves the version of pytest as it is.
install_time_limits() { "$1/pip" install -q --no-deps -c constraints.txt pytest-timeout; }

# What a new user does: the wheel alone, in a fresh environment, with the distribution's Python.
install_wheel() {
    rm -rf dist
    make wheel >/dev/null
    /usr/bin/python3 -m venv "$INSTALLED/env"
    install_lowest dist/*.whl
    cp -r conftest.py pyproject.toml README.md docs examples tests "$INSTALLED"
    cd "$INSTALLED"
    "$BIN/python" -m crosswind --version
    "$BIN/python" -c 'import importlib.util as u; assert not u.find_spec("system")'
}

wheel_keeps_old_names() {
    cd "$INSTALLED"
    "$BIN/pytest" -n 0 -m "" tests/releases -k "old_names or (generated and e97c215)"
}

# Every command and every module, while the environment still has no extra.
wheel_works_alone() {
    INSTALLED_PYTHON=$BIN/python .venv/bin/pytest -n 0 -m slow tests/test_types.py
    install_time_limits "$BIN"
    cd "$INSTALLED"
    "$BIN/pytest" -n 2 --tier=wheel tests/test_installed.py
    # The regular expressions of an older Python may match otherwise.
    "$BIN/pytest" -n 0 -m "" tests/reports/test_secrets.py -k "several_lines or within_a_key"
}

wheel_works_on_conda_python() {
    "$CONDA_PYTHON" -m venv "$INSTALLED/conda"
    "$INSTALLED/conda/bin/pip" install -q -c constraints.txt "$(echo dist/*.whl)[tls]"
    install_time_limits "$INSTALLED/conda/bin"
    cd "$INSTALLED"
    conda/bin/pytest -n 0 -m slow tests/test_python_builds.py
}

# The matrix of `make nemesis`, from the wheel alone and in an empty folder. The runs are kept in ours.
wheel_passes_nemesis() {
    local runs=$PWD/reports/runs
    cd "$(mktemp -d -p "$SCRATCH")"
    mkdir -p reports "$runs"
    ln -s "$runs" reports/runs
    "$BIN/pytest" --workload=register --nemesis=kill --cluster=simulator
    "$BIN/pytest" -m nemesis -n 2
}

# The examples, and the code and commands of the README and the tutorials.
wheel_runs_examples() {
    install_lowest "$(echo dist/*.whl)[postgres]"
    "$BIN/pip" install -q -c constraints.txt celery django redis # Celery needs a newer redis-py than we do
    install_time_limits "$BIN"
    cd "$INSTALLED"
    "$BIN/pytest" -n 3 -m "not long" examples tests/test_manual.py
}

# The table of broken stores on hosts, without root.
wheel_works_without_root() {
    install -d -o nobody "$INSTALLED/home"
    cd "$INSTALLED"
    setpriv --reuid=nobody --regid=nogroup --clear-groups \
        env HOME="$INSTALLED/home" USER=nobody LOGNAME=nobody PATH=/usr/bin:/bin \
        "$BIN/pytest" -p no:cacheprovider -n 3 -m "not long" tests/systems/test_broken_stores_on_hosts.py -k "$WITHOUT_ROOT"
}

# The quick tests, with the extras at their lower bounds too. It runs at night.
quick_tests_with_lowest_versions() {
    /usr/bin/python3 -m venv "$INSTALLED/env"
    install_lowest -e '.[harness,dask,postgres,galera,kafka,mongodb,rabbitmq,tls]' hypothesis pysyncobj
    install_time_limits "$BIN"
    "$BIN/python" scripts/install_minio.py "$BIN"
    "$BIN/pytest"
}
