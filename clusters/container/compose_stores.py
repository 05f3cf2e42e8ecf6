"""Recognises the stores among the services of a Compose file, and finds their credentials."""

from __future__ import annotations

import re
import shlex
from dataclasses import dataclass, field
from typing import Literal

from crosswind.clusters.container import redis_users
from crosswind.clusters.container.compose_settings import Settings

Protocol = Literal["postgres", "mysql", "redis", "mongodb", "s3", "rabbitmq"]


@dataclass(frozen=True)
class Login:
    """The credentials for a store. They belong to the most privileged user whose password is in the Compose file."""

    protocol: Protocol
    port: int
    user: str = ""
    password: str = field(default="", repr=False)
    database: str = ""


@dataclass(frozen=True)
class _Signs:
    """The properties that identify one kind of data store. All fields except the port are regular expressions."""

    port: int
    images: str
    servers: str
    variables: str
    folders: str
    probes: str


SIGNS: dict[Protocol, _Signs] = {
    "postgres": _Signs(
        5432,
        r"postgres(ql)?|postgis|pgvector|pgvecto-rs|vchord-postgres|timescaledb(-ha)?|paradedb|pgautoupgrade",
        r"postgres|postmaster",
        r"POSTGRES(QL)?_(PASSWORD|HOST_AUTH_METHOD)|PGDATA",
        r"/var/lib/(postgresql|pgsql)|/bitnami/postgresql",
        r"pg_isready",
    ),
    "mysql": _Signs(
        3306,
        r"mysql(-server)?|mariadb|percona(-server)?",
        r"(mysqld|mariadbd)([-_]safe)?",
        r"(MYSQL|MARIADB)_(ROOT_PASSWORD|RANDOM_ROOT_PASSWORD|ALLOW_EMPTY_(ROOT_)?PASSWORD)",
        r"/var/lib/mysql|/bitnami/(mysql|mariadb)",
        r"mysqladmin|mariadb-admin|innodb_initialized",
    ),
    "redis": _Signs(
        6379,
        r"redis(-stack(-server)?)?|valkey|keydb|redict|dragonfly",
        r"(redis|redis-stack|valkey|keydb|redict)-server",
        r"(REDIS|VALKEY)_(PASSWORD|ARGS|VERSION)",
        r"/var/lib/redis|/bitnami/(redis|valkey)",
        r"(redis|valkey)-cli",
    ),
    "mongodb": _Signs(
        27017,
        r"mongo(db)?(-community-server)?|percona-server-mongodb",
        r"mongod",
        r"MONGO_INITDB_ROOT_PASSWORD|MONGODB_ROOT_PASSWORD",
        r"/data/db|/bitnami/mongodb",
        r"mongosh",
    ),
    # PHP-FPM has the same port, and may have MinIO's login too.
    "s3": _Signs(9000, r"minio", r"minio", r"MINIO_VOLUMES", r"/bitnami/minio", r"/minio/health|mc ready"),
    "rabbitmq": _Signs(
        5672,
        r"rabbitmq",
        r"rabbitmq-server",
        r"RABBITMQ_(DEFAULT_PASS|VERSION)",
        r"/var/lib/rabbitmq|/bitnami/rabbitmq",
        r"rabbitmq(ctl|-diagnostics)",
    ),
}
# Stores that Crosswind can neither read nor reset.
_OTHERS = re.compile(
    r"(rabbitmq|mongo(db)?|(cp-)?kafka|redpanda|(cp-)?zookeeper|nats|pulsar|activemq|(eclipse-)?mosquitto|beanstalkd"
    r"|elasticsearch|opensearch|solr|meilisearch|typesense|qdrant|weaviate|minio|seaweedfs|localstack|azurite"
    r"|dynamodb-local|memcached|clickhouse|cassandra|scylla|cockroach|mssql|oracle|neo4j|couch(db|base)|influxdb"
    r"|kafka-native|confluent-local|cp-server|elasticmq(-native)?|localstack-pro|moto|yugabyte|tidb"
    r"|azure-sql-edge|mongodb-atlas-local|chroma|milvus"
    r"|etcd|consul|vault)(-server|-community-server|-classic|-artemis|-free|-xe|-ce)?"
)
# Images that keep no data: proxies, poolers, and mail catchers, which are judged by their mails.
_WITHOUT_DATA = re.compile(
    r"nginx(-unprivileged)?|caddy|haproxy|traefik|envoy|httpd|pgbouncer|mail(pit|hog|dev|catcher)"
)
# Images that only run the code that is mounted into them.
_LANGUAGES = re.compile(r"python|node|ruby|php|golang|rust|perl|elixir|bun|deno|openjdk|eclipse-temurin")
_OF_OTHER_IMAGES = re.compile(
    r"POSTGRESQL_.*|POSTGRES_(DATABASE|USERNAME|POSTGRES_.*)|.*_(ARGS|FLAGS|PORT_NUMBER)"
)
_REPLICA = re.compile(
    r"--(replicaof|slaveof|sentinel|cluster-enabled yes)|pg_basebackup|primary_conninfo"
    r"|REPLICATION_MODE=(slave|replica)|REPLICA_SET_MODE=(secondary|arbiter)|--(shardsvr|configsvr)|://\S*\{\d+\.\.\."
)


def protocol_of(service: Settings) -> Protocol | None:
    """Return a service's protocol if its program or image is a store that Crosswind can read."""
    for protocol, signs in SIGNS.items():
        if any(re.fullmatch(signs.servers, program) for program in service.programs):
            return protocol
    for protocol, signs in SIGNS.items():
        # Red Hat's images have names such as postgresql-15-c9s.
        if re.fullmatch(rf"(docker-)?({signs.images})(-?\d.*|-alpine)?", _image_name(service)):
            return None if is_tool(service) else protocol
    return None


def likely_protocol(service: Settings) -> Protocol | None:
    """Guess the protocol of a store with an unknown image from its port, variables, volume and healthcheck."""
    if service.said.get("depends_on") or is_tool(service):  # an application has its store's variables too
        return None
    others = service.users["services"].keys() - {service.name}
    values = (value for name, value in service.of_file.items() if re.search("HOST|UR[LI]|DSN|SERVER", name))
    if any(others & set(re.findall(r"(?:^|@|//)([\w.-]+)(?:$|:\d|/)", it)) for it in values):
        return None  # it calls another service, as a pooler does
    return next((it for it, signs in SIGNS.items() if _count_signs(service, signs) >= 2), None)


def other_store(service: Settings) -> str | None:
    """Return the name of a store that Crosswind cannot read, such as "kafka"."""
    parts = re.sub(r"(:[^/]*)?(@.*)?$", "", service.image.get("Name", "")).split("/")
    found = _OTHERS.fullmatch(parts[-1]) or (parts[-1] == "server" and _OTHERS.fullmatch(parts[-2:][0]))
    return found[1] if found and not is_tool(service) else None


def is_unknown_image(service: Settings) -> bool:
    """Return whether a service that is no known store runs a pulled image, which may be a store all the same."""
    image = service.said.get("image")
    builds = [other for other in service.users["services"].values() if "build" in other]
    if "build" in service.said or any(other.get("image") == image for other in builds):
        return False
    has_code = any(mount["type"] == "bind" for mount in service.said.get("volumes", ()))
    if has_code and _LANGUAGES.fullmatch(_image_name(service)):
        return False
    return not _WITHOUT_DATA.fullmatch(_image_name(service))


def is_tool(service: Settings) -> bool:
    """Return whether a service uses a store's image only to run a tool against another service, as a backup does."""
    has_command = service.said.get("command") or service.said.get("entrypoint")
    programs = set(service.programs)
    runs_server = any(it.startswith("-") for it in programs) or _image_name(service) in programs
    words = {word for command in service.commands for it in command for word in re.findall(r"[\w.-]+", it)}
    others = service.users["services"].keys() - {service.name}
    calls = service.said.get("depends_on") or others & {*words, service.get("PGHOST", "MYSQL_HOST")}
    return bool(has_command and calls and not runs_server)


def is_replica(service: Settings) -> bool:
    """Return whether a store is a replica or a member of a group. Such a store cannot be reset alone."""
    lines = [*map(" ".join, service.commands), *map("=".join, service.of_file.items())]
    members = [name for name, it in service.users["services"].items() if "--replSet" in str(it)]
    return any(_REPLICA.search(line) for line in lines) or (service.name in members and len(members) > 1)


def login_of(service: Settings, protocol: Protocol) -> Login:
    """Return a store's credentials, as the official, Bitnami and Red Hat images derive them from the settings."""
    is_official = re.fullmatch(
        r"(docker\.io/)?(library/)?(postgres|redis)([:@].*)?", service.image.get("Name", "")
    )

    def get(*names: str) -> str:
        return service.get(*(it for it in names if not (is_official and _OF_OTHER_IMAGES.fullmatch(it))))

    words = [word for command in service.commands for word in command]
    is_bitnami = "bitnami" in service.image.get("Name", "")
    if protocol == "postgres":
        user = (
            get("POSTGRES_USER", "POSTGRESQL_USERNAME", "POSTGRESQL_USER", "POSTGRES_USERNAME") or "postgres"
        )
        password = get("POSTGRES_PASSWORD", "POSTGRESQL_PASSWORD")
        database = get("POSTGRES_DB", "POSTGRESQL_DATABASE", "POSTGRES_DATABASE")
        if admin := get(
            "POSTGRESQL_POSTGRES_PASSWORD", "POSTGRES_POSTGRES_PASSWORD", "POSTGRESQL_ADMIN_PASSWORD"
        ):
            user = "postgres"
            password = admin
        port = _option(words, "-p", "--port", "port") or get(
            "PGPORT", "POSTGRESQL_PORT_NUMBER", "POSTGRES_PORT_NUMBER"
        )
        database = database or ("postgres" if is_bitnami else user)
    elif protocol == "mysql":
        user = "root"
        password = get("MARIADB_ROOT_PASSWORD", "MYSQL_ROOT_PASSWORD")
        is_open = get(
            "MARIADB_ALLOW_EMPTY_ROOT_PASSWORD", "MYSQL_ALLOW_EMPTY_PASSWORD", "ALLOW_EMPTY_PASSWORD"
        )
        is_closed = get("MARIADB_RANDOM_ROOT_PASSWORD", "MYSQL_RANDOM_ROOT_PASSWORD") or not (
            password or is_open
        )
        if is_closed and (plain := get("MARIADB_USER", "MYSQL_USER")):
            user = plain
            password = get("MARIADB_PASSWORD", "MYSQL_PASSWORD")
        port = _option(words, "-P", "--port") or get(
            "MYSQL_TCP_PORT", "MYSQL_PORT_NUMBER", "MARIADB_PORT_NUMBER"
        )
        database = get("MARIADB_DATABASE", "MYSQL_DATABASE")
    elif protocol == "mongodb":
        password = get("MONGO_INITDB_ROOT_PASSWORD", "MONGODB_INITDB_ROOT_PASSWORD", "MONGODB_ROOT_PASSWORD")
        user = get("MONGO_INITDB_ROOT_USERNAME", "MONGODB_INITDB_ROOT_USERNAME", "MONGODB_ROOT_USER")
        user = password and (user or "root")
        database = ""
        port = _option(words, "--port") or get("MONGODB_PORT_NUMBER")
    elif protocol == "rabbitmq":  # the census adds a user
        user = password = database = ""
        ports = re.findall(
            r"(?m)^listeners\.tcp\.\w+ *= *(?:\S*:)?(\d+)", service.text("/etc/rabbitmq/rabbitmq.conf")
        )
        port = get("RABBITMQ_NODE_PORT", "RABBITMQ_NODE_PORT_NUMBER") or next(iter(ports), "")
    elif protocol == "s3":
        user = get("MINIO_ROOT_USER", "MINIO_ACCESS_KEY") or ("minio" if is_bitnami else "minioadmin")
        password = get("MINIO_ROOT_PASSWORD", "MINIO_SECRET_KEY") or (
            "miniosecret" if is_bitnami else "minioadmin"
        )
        address = _option(words, "--address") or get("MINIO_ADDRESS", "MINIO_API_PORT_NUMBER")
        port = address.rpartition(":")[2]
        database = ""
    else:
        # Later options win, and those of a configuration file come first.
        lines = [
            line.strip() for it in words if it.endswith(".conf") for line in service.text(it).splitlines()
        ]
        of_file = [
            word
            for it in lines
            if it.startswith(("port ", "requirepass ", "user ", "aclfile "))
            for word in _split(f"--{it}")
        ]
        words = [*of_file, *words, *_split(get("REDIS_ARGS", "REDIS_EXTRA_FLAGS", "VALKEY_EXTRA_FLAGS"))]
        user = ""
        database = ""
        password = _option(words, "--requirepass")
        # The official image ignores REDIS_PASSWORD, but a script of the user's may pass it on.
        if not password and (is_bitnami or any(it.endswith(".sh") for it in service.programs)):
            password = get("REDIS_PASSWORD", "VALKEY_PASSWORD")
        for line in service.text(_option(words, "--aclfile")).splitlines():
            words += _split(f"--{line.strip()}")
        user, password = redis_users.login(words, password)
        port = _option(words, "--port") or get("REDIS_PORT_NUMBER", "VALKEY_PORT_NUMBER")
    return Login(protocol, int(port) if port.isdecimal() else SIGNS[protocol].port, user, password, database)


def _count_signs(service: Settings, signs: _Signs) -> int:
    said = service.said
    ports = [*(it["target"] for it in said.get("ports", ())), *said.get("expose", ())]
    ports += service.image.get("ExposedPorts") or ()
    return sum(
        (
            any(str(port).removesuffix("/tcp") == str(signs.port) for port in ports),
            any(
                re.fullmatch(signs.variables, name.removesuffix("_FILE"))
                for name in service.of_image | service.of_file
            ),
            any(re.match(signs.folders, mount["target"]) for mount in said.get("volumes", ())),
            bool(re.search(signs.probes, " ".join(said.get("healthcheck", {}).get("test", ())))),
            bool(re.fullmatch(signs.images, service.name)),
        )
    )


def _image_name(service: Settings) -> str:
    """Return the name of the image without its registry, owner, tag and digest."""
    return re.split("[:@]", str(service.image.get("Name", "")).rpartition("/")[2])[0]


def _option(words: list[str], *names: str) -> str:
    """Return the last value given for a command-line option.

    The option may be two arguments, or a single argument of the form "name=value" or "name value".
    """
    value = ""
    for word, following in zip(words, [*words[1:], ""], strict=False):
        if found := re.fullmatch(rf"(?:{'|'.join(names)})(?:[= ](.*))?", word):
            value = following if found[1] is None else found[1]
    return value


def _split(line: str) -> list[str]:
    try:
        return shlex.split(line)
    except ValueError:
        return line.split()
