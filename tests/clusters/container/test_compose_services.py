"""What is found out from the output of `docker compose config`, and which files are refused."""

import io
import tarfile
from types import SimpleNamespace

import pytest

import crosswind
from crosswind.clusters.container import compose_settings, private_copies
from crosswind.clusters.container.compose_services import Login, stack_of
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.user.backends.compose import ComposeCluster
from crosswind.clusters.user.backends.stack import StackCluster


@pytest.fixture(autouse=True)
def no_local_images(monkeypatch):
    monkeypatch.setattr(compose_settings, "_inspect_image", lambda image: {})


def stack(corrections=None, may_reach=(), top=None, **services):
    services = {name: {"image": "shop", **it} for name, it in services.items()}
    return stack_of({"name": "mine", "services": services, **(top or {})}, corrections, may_reach)


def of(image, *command, **environment):
    return {"image": image, "command": list(command) or None, "environment": environment}


def bind(source, target, **more):
    return {"type": "bind", "source": str(source), "target": target, **more}


@pytest.mark.parametrize(
    ("service", "login"),
    [
        (of("postgres:16", POSTGRES_PASSWORD="a$$b"), ("postgres", 5432, "postgres", "a$b", "postgres")),
        (of("postgis/postgis", "-p", "5433", POSTGRES_USER="u"), ("postgres", 5433, "u", "", "u")),
        (of("host:5000/pgvector@sha256:0", POSTGRES_DB="d"), ("postgres", 5432, "postgres", "", "d")),
        (of("mine", "postgres", "-c", "port=1"), ("postgres", 1, "postgres", "", "postgres")),
        (
            of("bitnami/postgresql", POSTGRESQL_USERNAME="u", POSTGRESQL_POSTGRES_PASSWORD="p"),
            ("postgres", 5432, "postgres", "p", "postgres"),
        ),
        (
            {**of("mine", POSTGRES_PASSWORD="p"), "expose": ["5432"]},
            ("postgres", 5432, "postgres", "p", "postgres"),
        ),
        (of("mysql:8", MYSQL_ROOT_PASSWORD="r", MYSQL_USER="u"), ("mysql", 3306, "root", "r", "")),
        (
            of(
                "mariadb",
                MARIADB_RANDOM_ROOT_PASSWORD="1",
                MYSQL_USER="u",
                MYSQL_PASSWORD="p",
                MYSQL_DATABASE="d",
            ),
            ("mysql", 3306, "u", "p", "d"),
        ),
        (of("redis:7", REDIS_PASSWORD="ignored"), ("redis", 6379, "", "", "")),
        (of("bitnami/redis", REDIS_PASSWORD="p"), ("redis", 6379, "", "p", "")),
        (of("redis", "--requirepass", "p", "--port", "7"), ("redis", 7, "", "p", "")),
        (
            of("x", "sh", "-c", 'echo hi && exec valkey-server --requirepass "$$P"', P="a b;c"),
            ("redis", 6379, "", "a b;c", ""),
        ),
        (of("prometheuscommunity/postgres-exporter"), None),
        (of("postgrest/postgrest"), None),
        (of("shop", "wait-for", "postgres", POSTGRES_PASSWORD="p"), None),
        ({**of("pgbouncer", POSTGRES_PASSWORD="p"), "expose": ["5432"], "depends_on": {"other": {}}}, None),
        (of("postgres", "psql", "-h", "other", "-U", "postgres"), None),
    ],
)
def test_stores_and_their_credentials(service, login):
    found = stack(it=service, other={})
    assert found.services["it"].login == (login and Login(*login))


def test_credentials_in_files_and_images_that_are_built(tmp_path):
    (tmp_path / "secret").write_text("from-a-secret\n")
    (tmp_path / "redis.conf").write_text('# requirepass old\r\nrequirepass "from a file"\r\n')
    (tmp_path / "Dockerfile").write_text("ARG V=16\nFROM postgres:${V} AS a\nENV POSTGRES_USER=u\nFROM a\n")
    secret = {"secrets": [{"source": "word"}]}
    found = stack(
        top={"secrets": {"word": {"file": str(tmp_path / "secret")}}},
        db={
            **of("mine", POSTGRES_PASSWORD_FILE="/run/secrets/word"),
            "build": {"context": tmp_path},
            **secret,
        },
        one={**of("redis", "redis-server", "/c/redis.conf"), "volumes": [bind(tmp_path, "/c")]},
        two={**of("redis", "sh", "-c", "redis-server --requirepass $$(cat /run/secrets/word)"), **secret},
    )
    logins = [(service.login.user, service.login.password) for service in found.services.values()]
    assert logins == [("u", "from-a-secret"), ("", "from a file"), ("", "from-a-secret")]
    assert {"from-a-secret", "from a file"} <= set(found.settings.values())
    assert "from" not in repr(found.services).replace("from_", "").replace("frozenset", "") + str(
        found.lines()
    )


def test_kinds_and_their_correction():
    services = {
        "schema": {},
        "api": {
            "ports": [{"target": 80}],
            "depends_on": {"schema": {"condition": "service_completed_successfully"}},
        },
        "tables": of("shop", "python", "manage.py", "migrate"),
        "both": of("shop", "sh", "-c", "python manage.py migrate && gunicorn shop --workers 2"),
        "jobs": of("shop", "celery", "-A", "shop", "worker"),
        "db": of("postgres"),
    }
    kinds = [service.kind for service in stack(**services).services.values()]
    assert kinds == ["once", "server", "once", "", "worker", "postgres"]
    corrected = stack({"tables": "worker", "db": {"user": "me"}, "both": "redis"}, **services).services
    assert (corrected["tables"].ports, corrected["db"].login.user, corrected["both"].ports) == (
        (),
        "me",
        (6379,),
    )


@pytest.mark.parametrize(
    ("corrections", "said"),
    [
        ({"dbb": "redis"}, "has only api"),
        ({"api": "oracle"}, "expected one of postgres"),
        ({"api": {"pasword": "x"}}, "expected kind, port"),
        ({"api": {"port": "80"}}, "must be a number"),
        ({"api": {"user": "me"}}, "give it a kind"),
        (["api"], "must map service names to kinds"),
    ],
)
def test_a_wrong_correction_is_refused(corrections, said):
    with pytest.raises(ClusterError, match=said):
        stack(corrections, api={})


def test_only_stores_that_cannot_be_reset_are_gaps():
    found = stack(
        may_reach=["far.example"],
        api=of("shop", DB_HOST="other.example")
        | {"volumes": [{"type": "volume", "source": "a", "target": "/a"}]},
        index=of("elasticsearch"),
        replica=of("redis", "--replicaof", "index", "1"),
        pooler=of("pooler", POSTGRES_PASSWORD="p", UPSTREAM_HOST="replica") | {"expose": ["5432"]},
    )
    assert [it.partition(" is ")[0] for it in found.gaps] == ["index (elasticsearch)", "replica (redis)"]
    assert not any(service.login for service in found.services.values())


class Engine:
    def put_archive(self, container, path, archive):
        with tarfile.open(fileobj=io.BytesIO(archive.read())) as tar:
            self.got = {it.name: it.linkname or it.size for it in tar}


def test_mounted_folders_become_private_copies(tmp_path):
    for name in ("main.py", ".git/HEAD", "node_modules/big", "pg/PG_VERSION"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text("text")
    (tmp_path / "out").symlink_to("/etc")
    source = [bind(tmp_path, "/app"), {"type": "volume", "target": "/app/node_modules"}]
    found = stack(
        top={"volumes": {"mine": {"external": True, "name": "mine"}}},
        api={"volumes": [*source, bind(tmp_path / "missing", "/m", read_only=True)]},
        jobs={"volumes": [*map(dict, source), {"type": "volume", "source": "mine", "target": "/mine"}]},
        db={"image": "postgres", "volumes": [bind(tmp_path / "pg", "/var/lib/postgresql/data")]},
    )
    mounts = {name: it["volumes"] for name, it in found.file["services"].items()}
    assert {it["type"] for each in mounts.values() for it in each} == {"volume"}
    assert mounts["api"][0] == mounts["jobs"][0]
    assert found.file["volumes"]["mine"] == {}
    assert [len(service.copies) for service in found.services.values()] == [1, 0, 0]
    private_copies.fill(engine := Engine(), "api", found.services["api"].copies)
    assert engine.got == {"app": 0, "app/main.py": 4, "app/node_modules": 0, "app/pg": 0, "app/out": "/etc"}


def test_a_large_folder_and_the_engines_socket_are_refused(tmp_path):
    with (tmp_path / "large").open("wb") as sparse:
        sparse.truncate(501_000_000)
    with pytest.raises(ClusterError, match=r"more than 500 MB.*\(/app:ro\)"):
        stack(api={"volumes": [bind(tmp_path, "/app")]})
    assert stack(api={"volumes": [bind(tmp_path, "/app", read_only=True)]}).services["api"].copies == []
    with pytest.raises(ClusterError, match="may use the socket"):
        stack(api={"volumes": [bind(tmp_path / "docker.sock", "/s")]})


@pytest.mark.parametrize(
    ("nodes", "network", "backend"),
    [
        (("db",), None, "ComposeCluster"),
        (("db",), "proxies", "ComposeCluster"),  # earlier releases ignored this
        (("db",), "side-container", "StackCluster"),
        (None, None, "StackCluster"),
    ],
)
def test_a_class_with_nodes_keeps_its_backend_unless_it_asks(nodes, network, backend, monkeypatch):
    def check(kind, system):
        raise LookupError(kind.__name__)

    for kind in (ComposeCluster, StackCluster):
        monkeypatch.setattr(kind, "check", classmethod(check))
    system = SimpleNamespace(compose="compose.yml", **{"nodes": nodes} if nodes else {})
    with pytest.raises(LookupError, match=backend):
        crosswind.start(system, network=network).__enter__()


@pytest.mark.parametrize(
    ("service", "login"),
    [
        (of("redis", "--user", "default", "on", ">pw", "~*", "+@all", "--save", ""), ("", "pw")),
        (of("redis", "--user default on >pw ~* +@all"), ("", "pw")),
        (of("redis", "sh", "-c", "redis-server --user default on \">$$P\" '&*' +@all", P="a b"), ("", "a b")),
        (of("redis/redis-stack", REDIS_ARGS="--user default on >pw +@all"), ("", "pw")),
        (of("redis", "--requirepass", "old", "--user default on >pw +@all"), ("", "pw")),
        (of("redis", "--user default off", "--user web on >a +get", "--user ops on >b +@all"), ("ops", "b")),
        (of("redis", "--requirepass", "pw", "--user web on >a +get"), ("", "pw")),
        (of("redis", "--user default on nopass +@all"), ("", "")),
    ],
)
def test_the_login_of_a_redis_user(service, login):
    found = stack(cache=service).services["cache"].login
    assert (found.user, found.password) == login


@pytest.mark.parametrize("settings", ["user default on >pw +@all", "aclfile /c/users.acl"])
def test_a_redis_user_in_a_file(settings, tmp_path):
    (tmp_path / "redis.conf").write_text(settings)
    (tmp_path / "users.acl").write_text("user default on >pw +@all\n")
    cache = of("redis", "redis-server", "/c/redis.conf") | {"volumes": [bind(tmp_path, "/c")]}
    assert stack(cache=cache).services["cache"].login.password == "pw"


@pytest.mark.parametrize(
    "image",
    [
        "apache/kafka-native:4.0.0",
        "confluentinc/confluent-local",
        "confluentinc/cp-server",
        "softwaremill/elasticmq-native",
        "localstack/localstack-pro",
        "motoserver/moto",
        "yugabytedb/yugabyte",
        "pingcap/tidb",
    ],
)
def test_more_stores_that_cannot_be_read(image):
    assert "is a store that Crosswind can neither read nor reset" in stack(it=of(image)).services["it"].gap


def test_only_a_pulled_image_that_nobody_has_explained_is_unknown(tmp_path):
    found = stack(
        {"told": "server", "only-a-port": {"port": 80}},
        api={"build": {"context": tmp_path}},
        jobs={},
        front=of("nginx:1"),
        db=of("postgres"),
        mounted=of("node:22") | {"volumes": [bind(tmp_path, "/app")]},
        told=of("acme/queue"),
        queue=of("acme/queue"),
        **{"only-a-port": of("acme/queue")},
    )
    assert [name for name, it in found.services.items() if it.unknown_image] == ["queue", "only-a-port"]
    assert 'services.queue = "server"' in found.services["queue"].unknown_image
    assert "unknown images, each a gap once another service calls it: queue, only-a-port" in found.lines()


@pytest.mark.parametrize(("hook", "is_gap"), [("pre_start", True), ("post_start", True), ("pre_stop", False)])
def test_a_hook_that_is_not_run_is_named(hook, is_gap):
    found = stack(api={hook: [{"command": ["./seed"]}]})
    assert f"api has `{hook}`, which the copy does not run" in found.lines()[-1]
    assert bool(found.gaps) == is_gap
