"""Stand-ins for the official images of PostgreSQL, MariaDB, Redis and Python, made of this machine's programs.

They need no registry. They read the same variables as the official images, and start in the same steps: a first
server without TCP sets the database up. `python -m tests.systems.compose.images` builds all of them.
"""

import hashlib
import re
import shutil
import subprocess
import sys
import tempfile
from functools import cache
from importlib.metadata import version
from pathlib import Path

from crosswind.clusters.container import sidecar
from crosswind.clusters.container.engine import Engine
from tests.required import lacking

TOOLS = (
    "sh bash env id cat rm mkdir chown chmod sleep grep sed setpriv locale dirname hostname uname ls touch"
)
BECOME = """#!/bin/bash
set -e
[ "${1:0:1}" != - ] || set -- SERVER "$@"
[ "$1" = SERVER ] || exec "$@"
for name in ${!POSTGRES_*} ${!MYSQL_*} ${!MARIADB_*}; do
    [[ $name != *_FILE ]] || { export "${name%_FILE}=$(<"${!name}")"; unset "$name"; }
done
if [ "$(id -u)" = 0 ]; then
    mkdir -p FOLDERS && chown -R 999:999 FOLDERS
    exec setpriv --reuid=999 --regid=999 --clear-groups "$0" "$@"
fi
"""
POSTGRES = """
chmod 700 "$PGDATA"
if [ ! -s "$PGDATA/PG_VERSION" ]; then
    export PGUSER=${POSTGRES_USER:-postgres} method=${POSTGRES_HOST_AUTH_METHOD:-scram-sha-256}
    [ "$method" = trust ] || : "${POSTGRES_PASSWORD:?}"
    initdb --no-sync --encoding=UTF8 --locale=C --username="$PGUSER" --pwfile=<(echo "${POSTGRES_PASSWORD:-none}")
    echo "listen_addresses = '*'" >>"$PGDATA/postgresql.conf"
    echo "host all all all $method" >>"$PGDATA/pg_hba.conf"
    pg_ctl start --wait --options="-c listen_addresses= -c fsync=off"
    export PGDATABASE=${POSTGRES_DB:-$PGUSER}
    [ "$PGDATABASE" = postgres ] || psql -d postgres -v name="$PGDATABASE" <<<'CREATE DATABASE :"name"'
    for file in /docker-entrypoint-initdb.d/*.sql; do [ ! -e "$file" ] || psql -v ON_ERROR_STOP=1 -f "$file"; done
    pg_ctl stop --wait
fi
exec "$@"
"""
MARIADB = """
if [ ! -d /var/lib/mysql/mysql ]; then
    mariadb-install-db --force --skip-test-db --skip-name-resolve --auth-root-authentication-method=normal
    root=${MARIADB_ROOT_PASSWORD:-$MYSQL_ROOT_PASSWORD} user=${MARIADB_USER:-$MYSQL_USER}
    database=${MARIADB_DATABASE:-$MYSQL_DATABASE}
    [ -z "$MARIADB_RANDOM_ROOT_PASSWORD$MYSQL_RANDOM_ROOT_PASSWORD" ] || root=$RANDOM$RANDOM$RANDOM
    mariadbd --bootstrap <<END
FLUSH PRIVILEGES;
DELETE FROM mysql.global_priv WHERE user = 'root';
FLUSH PRIVILEGES;
GRANT ALL ON *.* TO root@'%' IDENTIFIED BY '$root' WITH GRANT OPTION;
${database:+CREATE DATABASE $database;}
${user:+GRANT ALL ON $database.* TO $user@'%' IDENTIFIED BY '${MARIADB_PASSWORD:-$MYSQL_PASSWORD}';}
END
fi
exec "$@"
"""
MY_CNF = (
    "[mysqld]\ndatadir=/var/lib/mysql\nskip-name-resolve\ninnodb_log_file_size=8M\ninnodb_use_native_aio=0\n"
)
REDIS = 'exec "$@" --protected-mode no\n'


@cache
def stand_in(name: str) -> str:
    """Return the tag of "postgres", "mariadb", "redis" or "python", after building it if it is missing."""
    tag = f"crosswind-test/{name}:{hashlib.sha256(Path(__file__).read_bytes()).hexdigest()[:8]}"
    if subprocess.run(["docker", "image", "inspect", tag], capture_output=True, check=False).returncode:
        with tempfile.TemporaryDirectory() as folder:
            root = Path(folder, "root")
            root.mkdir()
            Path(folder, "Dockerfile").write_text(RECIPES[name](root))
            subprocess.run(["docker", "build", "--quiet", f"--tag={tag}", folder], check=True)
    return tag


def postgres(root):
    home = max(Path("/usr/lib/postgresql").glob("*"), default=None)
    if home is None:
        lacking("postgresql", "PostgreSQL", "PostgreSQL is not installed")
    programs = [home / "bin" / it for it in ("postgres", "initdb", "pg_ctl", "psql", "pg_isready")]
    modules = [
        home / "lib" / f"{it}.so" for it in ("plpgsql", "dict_snowball", "hstore", "pgcrypto", "citext")
    ]
    _copy(root, [*programs, *modules], [f"/usr/share/postgresql/{home.name}", "/usr/share/zoneinfo/Etc"])
    shutil.copy("/usr/share/zoneinfo/UTC", root / "usr/share/zoneinfo")
    data = "/var/lib/postgresql/data"
    head = _server(root, "postgres", '"$PGDATA" /var/run/postgresql', POSTGRES, "postgres")
    return f"{head}ENV PATH=$PATH:{home}/bin PGDATA={data}\nVOLUME {data}\nEXPOSE 5432\nSTOPSIGNAL SIGINT\n"


def mariadb(root):
    programs = (
        "mariadbd",
        "mariadb",
        "mariadb-admin",
        "mysqladmin",
        "mariadb-install-db",
        "my_print_defaults",
    )
    _copy(root, _found("mysql", *programs), ["/usr/share/mysql"])
    head = _server(root, "mariadbd", "/var/lib/mysql /run/mysqld", MARIADB, "mysql")
    (root / "etc/my.cnf").write_text(MY_CNF)
    return f"{head}VOLUME /var/lib/mysql\nEXPOSE 3306\n"


def redis(root):
    _copy(root, _found("redis", "redis-server", "redis-cli"), [])
    return (
        _server(root, "redis-server", "/data", REDIS, "redis") + "VOLUME /data\nWORKDIR /data\nEXPOSE 6379\n"
    )


def python(root):
    """The side container's Python, with pip and the drivers."""
    engine = Engine()
    base = sidecar.image(engine)
    engine.close()
    said = subprocess.check_output(
        ["docker", "run", "--rm", "--network=none", base, "python3", "-V"], text=True
    )
    wanted = [
        "pip",
        "async-timeout",
        "PyMySQL",
        *(f"{it}=={version(it)}" for it in ("psycopg", "psycopg-binary", "redis")),
    ]
    options = ["--quiet", "--no-compile", "--only-binary=:all:", f"--python-version={said.split()[1]}"]
    subprocess.run(
        [sys.executable, "-m", "pip", "install", *options, f"--target={root}", *wanted], check=True
    )
    return (
        f"FROM {base}\nCOPY root /opt/python\nENV PYTHONPATH=/opt/python PIP_NO_INDEX=1 PIP_BREAK_SYSTEM_PACKAGES=1\n"
        "RUN python3 -m compileall -q /opt/python\n"
    )


RECIPES = {it.__name__: it for it in (postgres, mariadb, redis, python)}


def _found(requirement, *programs):
    paths = [shutil.which(it, path="/usr/bin:/usr/sbin") for it in programs]
    if None in paths:
        lacking(requirement, programs[0], f"{programs[0]} is not installed")
    return paths


def _copy(root, programs, folders):
    """Copy programs with their libraries, a shell with some tools, and whole folders."""
    for name in ("bin", "lib", "lib64"):
        (root / "usr" / name).mkdir(parents=True)
        (root / name).symlink_to(f"usr/{name}")
    programs = [*map(str, programs), *_found("docker", *TOOLS.split())]
    listed = subprocess.run(["ldd", *programs], capture_output=True, text=True, check=False).stdout
    for file in {*programs, *re.findall(r"(/\S+) \(0x", listed)}:
        (root / file[1:]).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(file, root / file[1:])
    for folder in folders:
        shutil.copytree(folder, root / folder[1:])


def _server(root, program, folders, script, user):
    """Write the entrypoint and the users, and return the beginning of the Dockerfile."""
    entrypoint = root / "usr/bin/docker-entrypoint.sh"
    entrypoint.write_text(BECOME.replace("SERVER", program).replace("FOLDERS", folders) + script)
    entrypoint.chmod(0o755)
    (root / "etc").mkdir()
    (root / "etc/passwd").write_text(f"root:x:0:0::/:/bin/sh\n{user}:x:999:999::/tmp:/bin/sh\n")
    (root / "etc/group").write_text(f"root:x:0:\n{user}:x:999:\n")
    return (
        "FROM scratch\nCOPY root /\nENV PATH=/usr/bin:/usr/sbin\nRUN mkdir -m 1777 /tmp\n"
        f'ENTRYPOINT ["docker-entrypoint.sh"]\nCMD ["{program}"]\n'
    )


if __name__ == "__main__":
    print(*map(stand_in, RECIPES), sep="\n")
