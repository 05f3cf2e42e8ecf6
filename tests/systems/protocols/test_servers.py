"""The roles MySQL and RabbitMQ."""

import pika
import psutil
import pytest

import crosswind
from crosswind.clusters.errors import ClusterError
from tests.systems.protocols.test_bugs_by_name import connect, installed


def alone(role):
    return crosswind.start(type("One", (), {"roles": {"server": role}}))


@pytest.mark.parametrize(
    ("role", "package"), [(crosswind.MySQL, "mariadb"), (crosswind.RabbitMQ, "rabbitmq")]
)
def test_one_line_says_how_to_get_a_missing_server(role, package):
    with (
        pytest.raises(
            ClusterError, match=rf"^not installed: /no/server; to install: apt install {package}-server.*$"
        ),
        alone(role(program="/no/server")),
    ):
        pass


@pytest.mark.slow
def test_idle_udp_excuses_only_its_own_role():
    code = "from socket import *; s = socket(type=SOCK_DGRAM); s.bind(('{listen.host}', 0)); print('up'); s.recv(1)"
    roles = {name: crosswind.Program(["{python}", "-uc", code], port=7000, ready="up") for name in "ab"}
    roles["a"].idle_udp = True
    with crosswind.start(type("Two", (), {"roles": roles})) as app:
        assert [said.split(" at ")[0] for said in app.bypasses()] == ["b listens for UDP"]


def keep_row(at):
    with connect(at) as db, db.cursor() as cursor:
        cursor.execute("CREATE TABLE IF NOT EXISTS t (a int)")
        cursor.execute("INSERT INTO t VALUES (1)")
        db.commit()
        return cursor.execute("SELECT a FROM t")


def keep_message(at):
    with pika.BlockingConnection(pika.ConnectionParameters(at.host, at.port)) as connection:
        channel = connection.channel()
        before = channel.queue_declare("jobs", durable=True).method.message_count
        channel.confirm_delivery()
        channel.basic_publish("", "jobs", b"1", pika.BasicProperties(delivery_mode=2))
        return before + 1


@pytest.mark.long
@pytest.mark.systems
@pytest.mark.parametrize(
    ("role", "name", "keep"),
    [(crosswind.MySQL, "mysql", keep_row), (crosswind.RabbitMQ, "amqp", keep_message)],
)
def test_a_server_binds_only_its_ports_and_keeps_its_data_when_it_is_killed(role, name, keep):
    with alone(installed(role(), name)) as app:
        assert keep(app.address("server")) == 1
        with app.killed("server"):
            pass
        assert keep(app.address("server")) == 2
        first = psutil.Process(app.node("server").pid)
        processes = [first, *first.children(recursive=True)]
        bound = [it.laddr for each in processes for it in each.net_connections() if not it.raddr]
        declared = [app.address("server", port, direct=True) for port in role().ports]
        assert sorted(f"{host}:{port}" for host, port in bound) == sorted(declared)
    assert not psutil.wait_procs(processes, 30)[1]
