"""Recognises the stores among the services of a Compose file, and finds their credentials."""

from __future__ import annotations

import re
import shlex
from dataclasses import dataclass, field
from functools import partial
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
    """The properties that identify one kind of data store. All fields except the port are regular expressions.

    They match the names of images, of server programs and of variables, the data folders, and healthcheck commands.
    """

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
_UNSUPPORTED_STORES = re.compile(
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
# The variables that only Bitnami's and Red Hat's images read. The official images of PostgreSQL and Redis ignore them.
_UNOFFICIAL_VARIABLES = re.compile(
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
    # An application has its store's variables too, so a service that depends on another is not taken for a store.
    if service.definition.get("depends_on") or is_tool(service):
        return None
    others = service.user_file["services"].keys() - {service.name}
    addresses = [
        value for name, value in service.of_file.items() if re.search("HOST|UR[LI]|DSN|SERVER", name)
    ]
    for address in addresses:
        hosts = re.findall(r"(?:^|@|//)([\w.-]+)(?:$|:\d|/)", address)
        if others & set(hosts):
            return None  # it calls another service, as a pooler does
    # One sign alone, such as a port, may be a coincidence.
    return next((protocol for protocol, signs in SIGNS.items() if _count_signs(service, signs) >= 2), None)


def other_store(service: Settings) -> str | None:
    """Return the name of a store that Crosswind cannot read, such as "kafka"."""
    # Remove the tag and the digest.
    repository = re.sub(r"(:[^/]*)?(@.*)?$", "", service.image.get("Name", ""))
    *owners, name = repository.split("/")
    if name == "server" and owners:  # as in mcr.microsoft.com/mssql/server
        name = owners[-1]
    match = _UNSUPPORTED_STORES.fullmatch(name)
    return match[1] if match and not is_tool(service) else None


def is_unknown_image(service: Settings) -> bool:
    """Return whether a service that is no known store runs a pulled image, which may be a store all the same."""
    image = service.definition.get("image")
    builds = [other for other in service.user_file["services"].values() if "build" in other]
    if "build" in service.definition or any(other.get("image") == image for other in builds):
        return False
    has_code = any(mount["type"] == "bind" for mount in service.definition.get("volumes", ()))
    if has_code and _LANGUAGES.fullmatch(_image_name(service)):
        return False
    return not _WITHOUT_DATA.fullmatch(_image_name(service))


def is_tool(service: Settings) -> bool:
    """Return whether a service uses a store's image only to run a tool against another service, as a backup does."""
    has_command = service.definition.get("command") or service.definition.get("entrypoint")
    programs = set(service.programs)
    # A command that begins with an option goes to the image's own server.
    runs_server = any(program.startswith("-") for program in programs) or _image_name(service) in programs
    possible_hosts = set(re.findall(r"[\w.-]+", " ".join(service.arguments)))
    possible_hosts.add(service.get("PGHOST", "MYSQL_HOST"))
    other_services = service.user_file["services"].keys() - {service.name}
    calls_another = service.definition.get("depends_on") or other_services & possible_hosts
    return bool(has_command and calls_another and not runs_server)


def is_replica(service: Settings) -> bool:
    """Return whether a store is a replica or a member of a group. Such a store cannot be reset alone."""
    lines = [*map(" ".join, service.commands), *map("=".join, service.of_file.items())]
    replica_set = [
        name for name, definition in service.user_file["services"].items() if "--replSet" in str(definition)
    ]
    has_replica_setting = any(_REPLICA.search(line) for line in lines)
    is_in_replica_set = service.name in replica_set and len(replica_set) > 1
    return has_replica_setting or is_in_replica_set


def login_of(service: Settings, protocol: Protocol) -> Login:
    """Return a store's credentials, as the official, Bitnami and Red Hat images derive them from the settings."""
    readers = {
        "postgres": _postgres_login,
        "mysql": _mysql_login,
        "redis": _redis_login,
        "mongodb": _mongodb_login,
        "s3": _s3_login,
        "rabbitmq": _rabbitmq_login,
    }
    return readers[protocol](service)


def _postgres_login(service: Settings) -> Login:
    """Return the login of a PostgreSQL service. If the superuser has a password of its own, that user is preferred."""
    get = partial(_variable, service)
    user = get("POSTGRES_USER", "POSTGRESQL_USERNAME", "POSTGRESQL_USER", "POSTGRES_USERNAME") or "postgres"
    password = get("POSTGRES_PASSWORD", "POSTGRESQL_PASSWORD")
    admin_password = get(
        "POSTGRESQL_POSTGRES_PASSWORD", "POSTGRES_POSTGRES_PASSWORD", "POSTGRESQL_ADMIN_PASSWORD"
    )
    if admin_password:
        user = "postgres"
        password = admin_password

    database = get("POSTGRES_DB", "POSTGRESQL_DATABASE", "POSTGRES_DATABASE")
    if not database:
        database = "postgres" if _is_bitnami(service) else user
    # The bare "port" matches the setting in `-c port=5433`.
    port = _option(service.arguments, "-p", "--port", "port")
    port = port or get("PGPORT", "POSTGRESQL_PORT_NUMBER", "POSTGRES_PORT_NUMBER")
    return _login("postgres", port, user, password, database)


def _mysql_login(service: Settings) -> Login:
    """Return the login of a MySQL or MariaDB service: root if that is possible, and otherwise the ordinary user."""
    get = partial(_variable, service)
    user = "root"
    password = get("MARIADB_ROOT_PASSWORD", "MYSQL_ROOT_PASSWORD")

    # If root's password is not known, take the ordinary user.
    allows_empty = get(
        "MARIADB_ALLOW_EMPTY_ROOT_PASSWORD", "MYSQL_ALLOW_EMPTY_PASSWORD", "ALLOW_EMPTY_PASSWORD"
    )
    is_random = get("MARIADB_RANDOM_ROOT_PASSWORD", "MYSQL_RANDOM_ROOT_PASSWORD")
    can_be_root = (password or allows_empty) and not is_random
    ordinary_user = get("MARIADB_USER", "MYSQL_USER")
    if ordinary_user and not can_be_root:
        user = ordinary_user
        password = get("MARIADB_PASSWORD", "MYSQL_PASSWORD")

    port = _option(service.arguments, "-P", "--port")
    port = port or get("MYSQL_TCP_PORT", "MYSQL_PORT_NUMBER", "MARIADB_PORT_NUMBER")
    return _login("mysql", port, user, password, database=get("MARIADB_DATABASE", "MYSQL_DATABASE"))


def _mongodb_login(service: Settings) -> Login:
    get = partial(_variable, service)
    port = _option(service.arguments, "--port") or get("MONGODB_PORT_NUMBER")
    password = get("MONGO_INITDB_ROOT_PASSWORD", "MONGODB_INITDB_ROOT_PASSWORD", "MONGODB_ROOT_PASSWORD")
    if not password:
        return _login("mongodb", port)
    user = get("MONGO_INITDB_ROOT_USERNAME", "MONGODB_INITDB_ROOT_USERNAME", "MONGODB_ROOT_USER") or "root"
    return _login("mongodb", port, user, password)


def _rabbitmq_login(service: Settings) -> Login:
    """Return only the port. No credentials are needed, because rabbitmq_census.py adds a user to the broker."""
    config = service.text("/etc/rabbitmq/rabbitmq.conf")
    configured_ports = re.findall(r"(?m)^listeners\.tcp\.\w+ *= *(?:\S*:)?(\d+)", config)
    port = _variable(service, "RABBITMQ_NODE_PORT", "RABBITMQ_NODE_PORT_NUMBER")
    return _login("rabbitmq", port or next(iter(configured_ports), ""))


def _s3_login(service: Settings) -> Login:
    get = partial(_variable, service)
    default_user = "minio" if _is_bitnami(service) else "minioadmin"
    default_password = "miniosecret" if _is_bitnami(service) else "minioadmin"
    user = get("MINIO_ROOT_USER", "MINIO_ACCESS_KEY") or default_user
    password = get("MINIO_ROOT_PASSWORD", "MINIO_SECRET_KEY") or default_password
    address = _option(service.arguments, "--address") or get("MINIO_ADDRESS", "MINIO_API_PORT_NUMBER")
    return _login("s3", address.rpartition(":")[2], user, password)


def _redis_login(service: Settings) -> Login:
    """Return the login of a Redis service, from its configuration files, its arguments and its variables."""
    get = partial(_variable, service)
    # The last value of an option counts. The configuration files come first, so that the arguments override them.
    options = _options_of_redis_config(service) + service.arguments
    options += _split(get("REDIS_ARGS", "REDIS_EXTRA_FLAGS", "VALKEY_EXTRA_FLAGS"))

    password = _option(options, "--requirepass")
    # The official image ignores REDIS_PASSWORD, but a script of the user's may pass it on.
    if not password and (
        _is_bitnami(service) or any(program.endswith(".sh") for program in service.programs)
    ):
        password = get("REDIS_PASSWORD", "VALKEY_PASSWORD")
    # A line of an ACL file, such as "user default on", means the same as the option `--user default on`.
    for line in service.text(_option(options, "--aclfile")).splitlines():
        options += _split(f"--{line.strip()}")
    user, password = redis_users.login(options, password)

    port = _option(options, "--port") or get("REDIS_PORT_NUMBER", "VALKEY_PORT_NUMBER")
    return _login("redis", port, user, password)


def _options_of_redis_config(service: Settings) -> list[str]:
    """Return the lines of Redis's configuration files that concern the login, as command-line options."""
    options = []
    for argument in service.arguments:
        if argument.endswith(".conf"):
            for line in map(str.strip, service.text(argument).splitlines()):
                if line.startswith(("port ", "requirepass ", "user ", "aclfile ")):
                    options += _split(f"--{line}")
    return options


def _login(protocol: Protocol, port: str, user: str = "", password: str = "", database: str = "") -> Login:
    """Return a Login. If `port` is not a number, the protocol's usual port is used."""
    return Login(protocol, int(port) if port.isdecimal() else SIGNS[protocol].port, user, password, database)


def _variable(service: Settings, *names: str) -> str:
    """Return the value of the first of these variables that is set, and that the service's image reads."""
    is_official = re.fullmatch(
        r"(docker\.io/)?(library/)?(postgres|redis)([:@].*)?", service.image.get("Name", "")
    )
    if is_official:
        return service.get(*(name for name in names if not _UNOFFICIAL_VARIABLES.fullmatch(name)))
    return service.get(*names)


def _is_bitnami(service: Settings) -> bool:
    return "bitnami" in service.image.get("Name", "")


def _count_signs(service: Settings, signs: _Signs) -> int:
    """Count how many of five things suggest this kind of store: port, variables, data folder, healthcheck and name."""
    ports = [port["target"] for port in service.definition.get("ports", ())]
    ports += service.definition.get("expose", ())
    ports += service.image.get("ExposedPorts") or ()
    variables = service.of_image | service.of_file
    healthcheck = " ".join(service.definition.get("healthcheck", {}).get("test", ()))

    has_port = any(str(port).removesuffix("/tcp") == str(signs.port) for port in ports)
    has_variable = any(re.fullmatch(signs.variables, name.removesuffix("_FILE")) for name in variables)
    has_folder = any(
        re.match(signs.folders, mount["target"]) for mount in service.definition.get("volumes", ())
    )
    has_probe = bool(re.search(signs.probes, healthcheck))
    has_name = bool(re.fullmatch(signs.images, service.name))
    return [has_port, has_variable, has_folder, has_probe, has_name].count(True)


def _image_name(service: Settings) -> str:
    """Return the name of the image without its registry, owner, tag and digest."""
    return re.split("[:@]", str(service.image.get("Name", "")).rpartition("/")[2])[0]


def _option(arguments: list[str], *names: str) -> str:
    """Return the last value given for a command-line option.

    The option may be two arguments, or a single argument of the form "name=value" or "name value".
    """
    value = ""
    for argument, next_argument in zip(arguments, [*arguments[1:], ""], strict=False):
        if match := re.fullmatch(rf"(?:{'|'.join(names)})(?:[= ](.*))?", argument):
            value = next_argument if match[1] is None else match[1]
    return value


def _split(line: str) -> list[str]:
    try:
        return shlex.split(line)
    except ValueError:
        return line.split()
