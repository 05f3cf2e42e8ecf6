# shellcheck shell=bash
# The tests marked `long`, in parts.

# {a part of the long tests: its files}. The part `rest` has all others, and `findings` is a function below.
declare -A LONG=(
    [explore]="tests/applications"
    [truth]="tests/truth"
    [hunts]="tests/systems/test_hunted_stores.py"
    [databases]="tests/systems/test_databases.py tests/systems/test_sql_client.py tests/systems/test_log.py"
    [protocols]="tests/systems/protocols tests/systems/libraries"
)
# All parts, the longest first, so that both streams end at about the same time.
PARTS=(protocols rest explore findings databases hunts truth)

# Installs what the long tests need. Servers that are on the PATH already come first.
long_needs() {
    needs browser disks docker etcd galera-4 go haproxy hosts mongodb mysql nats oldest_python postgresql rabbitmq redis \
        rsync runtimes ssh zookeeper
    make build
    .venv/bin/pip install -q -c constraints.txt 'patroni[etcd3]'
    command -v mvn >/dev/null || from_apt maven
    compgen -G ~/.local/share/crosswind/kafka/libs/'kafka_*.jar' >/dev/null || mvn -q -B -f system/servers/kafka.xml
    # etcd upgrades only from the minor version before its own.
    if [[ $(etcd --version) == "etcd Version: 3.4."* ]]; then
        from_conda etcd=3.3 /opt/crosswind-etcd/bin/etcd
        ln -sf etcd /opt/crosswind-etcd/bin/etcd-previous
    fi
}

# Runs these parts of the long tests, or all, two at a time.
long() {
    local part
    [ $# -gt 0 ] || set -- "${PARTS[@]}"
    for part in "$@"; do
        [[ $part == rest || $part == findings || ${LONG[$part]:-} ]] || { echo "there is no part $part; choose from: ${PARTS[*]}" >&2 && exit 64; }
    done
    # Several parts may be started side by side, but only one can install at a time.
    { flock 9 && long_needs 9<&-; } 9<.ci/run
    PATH+=:$PWD/.venv/bin:$HOME/.local/share/crosswind/mongodb/bin:/opt/crosswind-etcd/bin
    CROSSWIND_REQUIRE+=,galera,go,haproxy,kafka,npm,patroni,rabbitmq
    # The second stream prints only at its end, so it leaves the first part to the first stream.
    long_parts "${@:2}" >"$SCRATCH/second.log" 2>&1 &
    long_parts "$@"
    wait $!
    cat "$SCRATCH/second.log"
}

# Runs each of these parts that the other stream has not taken.
long_parts() {
    local part
    for part in "$@"; do
        if mkdir "$SCRATCH/$part.taken" 2>/dev/null; then step long_part "$part"; fi
    done
}

# shellcheck disable=SC2046,SC2048,SC2086 # Each part is a list of files.
long_part() {
    case $1 in
    findings) findings ;;
    rest) .venv/bin/pytest -n 0 -m long -rfEsx $(printf -- '--ignore=%s ' ${LONG[*]}) ;;
    *) .venv/bin/pytest -n 0 -m long -rfEsx ${LONG[$1]} ;;
    esac
}

# The failures of other projects that docs/found describes. Their libraries go into an environment on top of ours.
# The tests of Healthchecks, Miniflux and Gitea are skipped, unless variables say where these are: see their files.
findings() {
    local env failed=0 site='import sysconfig; print(sysconfig.get_path("purelib"))'
    env=$(mktemp -d)
    chmod 755 "$env"
    .venv/bin/python -m venv "$env"
    echo "import site; site.addsitedir('$(.venv/bin/python -c "$site")')" >"$("$env/bin/python" -c "$site")/ours.pth"
    export PATH=$env/bin:$PATH HELPDESK_PYTHON=$env/bin/python
    pip install -q -r tests/findings/requirements.txt
    python -m pytest -n 0 -rfEs tests/findings/{findings,duckdb_crash,races,races_by_stress,applications,trackers}.py || failed=1
    # Two bugs are only in older versions.
    pip install -q rq==1.10.1
    python -m pytest -n 0 -rfEs tests/findings/{races,races_by_stress}.py -k rq || failed=1
    pip install -q redis==4.5.1
    python -m pytest -n 0 -rfEs tests/findings/findings.py -k late_reply || failed=1
    rm -r "$env"
    return $failed
}
