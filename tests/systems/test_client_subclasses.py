"""Subclasses that use the members which the clients had while they spoke the protocols themselves."""

from contextlib import closing
from struct import pack

import pytest

from crosswind.system import nats, redis, zookeeper
from tests.systems.test_system_clients import PROTOCOLS, client_of, serving


@pytest.mark.slow
@pytest.mark.parametrize(
    ("system", "method", "answer", "expected"),
    [
        (nats.Nats, "answer", {"seq": 7}, 7),
        *(
            (zookeeper.Zookeeper, method, (0, b"\0\0\0\x02/7"), "/7")
            for method in ("request", "send", "receive")
        ),
        (zookeeper.Zookeeper, "request", (-110, b""), None),
    ],
)
def test_operations_go_through_an_overridden_method(system, method, answer, expected):
    calls = []

    def noting(*arguments):
        calls.append(method)
        return getattr(system.Client, method)(*arguments)

    subclass = type("Client", (system.Client,), {method: noting})
    with serving(PROTOCOLS[system], lambda _: answer) as node, closing(subclass(node, [node])) as client:
        assert client.new_id() == expected
    assert calls == [method]


def test_a_nats_subclass_may_write_to_the_socket():
    with client_of(nats.Nats, int) as client:
        client.socket.sendall(b"PUB any answers.%d 2\r\n42\r\n" % id(client))
        assert client.answer() == b"42"
    assert client.socket.fileno() == -1


def test_a_redis_subclass_may_use_the_socket():
    with client_of(redis.Redis, lambda _: b"$2\r\nhi") as client:
        connection = client.connection
        ping = b"*1\r\n$4\r\nPING\r\n"
        connection.socket.sendall(ping)
        assert connection.answer() == "hi"
        connection.socket.sendall(ping)
        assert connection.text(int(connection.file.readline()[1:])) == "hi"


def test_a_zookeeper_subclass_may_send_and_receive():
    with client_of(zookeeper.Zookeeper, lambda _: (-101, b"")) as client:
        client.send(pack(">ii", 5, zookeeper.SYNC) + zookeeper.node_at("a"))
        assert client.receive() == pack(">iqi", 5, 1, -101)


def test_a_redis_subclass_may_read_bulk_strings_itself():
    class Binary(redis.Connection):
        def text(self, length):
            return self.file.read(length + 2)[:-2]

    answer = b"*4\r\n$1\r\n\xff\r\n:7\r\n$-1\r\n+OK"
    with (
        serving(PROTOCOLS[redis.Redis], lambda _: answer) as node,
        closing(Binary(node.address["redis"])) as it,
    ):
        assert it.ask("EXEC") == [b"\xff", 7, None, "OK"]


def test_a_zookeeper_subclass_may_use_the_socket():
    with client_of(zookeeper.Zookeeper, lambda _: (0, b"\0\0\0\x02/7")) as client:
        client.socket.sendall(zookeeper.text(pack(">ii", 5, zookeeper.SYNC) + zookeeper.node_at("a")))
        assert client.receive() == pack(">iqi", 5, 1, 0) + b"\0\0\0\x02/7"
        assert client.new_id() == "/7"
    assert client.socket.fileno() == -1


def test_zookeeper_updates_go_through_an_overridden_together():
    tried = []

    class Client(zookeeper.Zookeeper.Client):
        def together(self, steps):
            tried.append(steps)
            return len(tried) == 2

    with (
        serving(PROTOCOLS[zookeeper.Zookeeper], lambda _: (-101, b"")) as node,
        closing(Client(node, [node])) as it,
    ):
        assert it.cas("a", None, 1)
    assert tried == [[(zookeeper.CREATE, zookeeper.new_node("a", 1, zookeeper.PERSISTENT))]] * 2
