# shellcheck shell=bash
# Installs the programs that tests need.

# Elsewhere a test is skipped without its program. Here it fails, so that a tier cannot need more than it installs.
export CROSSWIND_REQUIRE=amqp,browser,clock,disk,docker,etcd,hosts,minio,mongodb,mysql,nats,netns,openssl,postgresql,pysyncobj,redis,runtimes,ssh,zookeeper
# The oldest Python that a machine behind SSH may have, where an ordinary user can read it.
export CROSSWIND_OLDEST_PYTHON=/opt/crosswind-python39/bin/python3.9
# conda-forge builds Python without some functions of `os`.
CONDA_PYTHON=/opt/crosswind-conda-python/bin/python

# Installs these programs, and sets up .venv meanwhile.
needs() {
    local python=python3 setup name packages=()
    from_apt curl openssl python3-venv
    # A distribution's Python is built with optimisations, and needs less time than one of pyenv.
    if /usr/bin/python3 -c 'import tomllib' 2>/dev/null; then python=/usr/bin/python3; fi
    make -s setup PYTHON="${PYTHON:-$python}" &
    setup=$!

    for name in "$@"; do
        case $name in
        browser) command -v chromium >/dev/null || packages+=(chromium) ;;
        conda_python) from_conda python=3.12 "$CONDA_PYTHON" ;;
        disks) packages+=(fuse3) ;;
        docker) make engine ;;
        etcd) packages+=(etcd-server) ;;
        go) command -v go >/dev/null || packages+=(golang-go) ;;
        hosts) packages+=(iproute2 iptables) ;;
        mongodb) command -v mongod >/dev/null || from_conda mongodb ~/.local/share/crosswind/mongodb/bin/mongod ;;
        mysql) packages+=(mariadb-server) ;;
        nats) packages+=(nats-server) ;;
        oldest_python) from_conda python=3.9 "$CROSSWIND_OLDEST_PYTHON" ;;
        rabbitmq) packages+=(rabbitmq-server) ;;
        redis) packages+=(redis-sentinel redis-server) ;;
        runtimes)
            command -v npm >/dev/null || packages+=(nodejs npm)
            command -v javac >/dev/null || packages+=(default-jdk-headless)
            packages+=(libpostgresql-jdbc-java php-cli php-pgsql ruby ruby-pg ruby-sequel ruby-webrick)
            ;;
        ssh)
            # The tests start SSH servers of their own. With this file, the package's service stays off.
            [ -x /usr/sbin/sshd ] || install -D /dev/null /etc/ssh/sshd_not_to_be_run
            packages+=(openssh-client openssh-server sudo)
            ;;
        *) packages+=("$name") ;;
        esac
    done
    from_apt "${packages[@]}"
    wait $setup
    echo "=== $SECONDS s: installed $*"
}

# Installs a package from conda-forge, unless this path of its program exists.
from_conda() {
    [ -x "$2" ] || "$(command -v micromamba mamba conda | head -n 1)" create -y -q -p "${2%/bin/*}" \
        --override-channels -c conda-forge "$1" >/dev/null
}

# Installs those of these packages that are missing.
from_apt() {
    local missing=() package
    for package in "$@"; do
        [ "$(dpkg-query -Wf '${db:Status-Status}' "$package" 2>/dev/null)" = installed ] || missing+=("$package")
    done
    [ ${#missing[@]} -gt 0 ] || return 0
    apt-get update -qq
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq -o DPkg::Lock::Timeout=300 --no-install-recommends "${missing[@]}" >/dev/null
    echo "installed: ${missing[*]}"
}
