"""The clients of the described systems record what happened. Scripted servers lose, delay and refuse replies."""

import json
import shutil
import socketserver
import subprocess
import sys
import threading
from contextlib import closing, contextmanager, suppress
from http.client import parse_headers
from pathlib import Path
from struct import pack, unpack_from
from unittest.mock import MagicMock

import pytest

from crosswind.system import etcd, galera, nats, redis, zookeeper
from crosswind.system.interface import Address, Fail, Node


@contextmanager
def serving(protocol, reply):
    """Yield a node that answers with reply(request), or closes the connection if that is None."""

    class Handler(socketserver.StreamRequestHandler):
        def handle(self):
            with suppress(ConnectionError):
                protocol(self.rfile, self.wfile.write, reply, address)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        server.daemon_threads = True
        address = Address(f"127.0.0.1:{server.server_address[1]}")
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        ports = dict.fromkeys(("client", "redis", "sentinel", "monitor"), address)
        try:
            yield Node("node-1", Path(), ports, ports)
        finally:
            server.shutdown()


def speak_http(file, send, reply, address):
    while file.readline():
        answer = reply(file.read(int(parse_headers(file).get("Content-Length", 0))))
        if answer is None:
            return
        status, body = answer
        send(f"HTTP/1.1 {status} X\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())


def speak_redis(file, send, reply, address):
    setup = {
        b"SENTINEL": b"*2\r\n+localhost\r\n:%d" % address.port,
        b"CONFIG": b"*2\r\n+bind\r\n+127.0.0.1",
        b"CLIENT": b"+OK",
    }
    while line := file.readline():
        words = [file.readline().strip() for _ in range(2 * int(line[1:]))][1::2]
        answer = setup.get(words[0]) or reply(words)
        if answer is None:
            return
        send(answer + b"\r\n")


def speak_nats(file, send, reply, address):
    """Before each reply, repeat the one before, as a second server might."""
    send(b'INFO {"server_id": "s", "version": "2.14.0", "headers": true, "max_payload": 9999}\r\n')
    late = b""
    for line in file:
        verb, *words = line.split()
        if verb == b"PING":
            send(b"PONG\r\n")
        elif verb == b"SUB":
            subscription = words[-1]
        elif verb in (b"PUB", b"HPUB"):
            answer = reply(file.read(int(words[-1]) + 2).strip())
            if answer is None:
                return
            body = json.dumps(answer).encode()
            message = b"MSG %s %s %d\r\n%s\r\n" % (words[1], subscription, len(body), body)
            send(late + message)
            late = message


def speak_zookeeper(file, send, reply, address):
    head = file.read(4)
    if head == b"srvr":
        send(b"Mode: leader\n")
        return
    file.read(int.from_bytes(head))
    send(zookeeper.text(pack(">iiqi16s?", 0, 30_000, 1, 16, b"", False)))
    while request := file.read(int.from_bytes(file.read(4))):
        number, kind = unpack_from(">ii", request)
        answer = (0, b"") if abs(kind) == 11 else reply(request[4:])
        if answer is None:  # ping and close
            return
        send(zookeeper.text(pack(">iqi", number, 1, answer[0]) + answer[1]))


PROTOCOLS = {
    etcd.Etcd: speak_http,
    redis.Redis: speak_redis,
    nats.Nats: speak_nats,
    zookeeper.Zookeeper: speak_zookeeper,
}


@contextmanager
def client_of(system, reply):
    with serving(PROTOCOLS[system], reply) as node, closing(system.Client(node, [node])) as client:
        yield client


@pytest.mark.slow
@pytest.mark.parametrize("system", PROTOCOLS)
def test_a_lost_reply_is_uncertain_and_the_request_is_sent_once(system):
    requests = []
    with client_of(system, requests.append) as client, pytest.raises(ConnectionError):
        client.write("k", 4711)
    assert ["4711" in str(request) or etcd.encode(4711) in str(request) for request in requests] == [True]


@pytest.mark.slow
@pytest.mark.parametrize("system", PROTOCOLS)
def test_a_request_is_not_sent_again_after_a_timeout(system, monkeypatch):
    requests = []
    ended = threading.Event()

    def stay_silent(request):
        requests.append(request)
        ended.wait(60)

    with client_of(system, stay_silent) as client:
        monkeypatch.setattr(nats, "TIMEOUT_S", 1)
        with pytest.raises(TimeoutError):
            client.write("k", 1)
        ended.set()
    assert len(requests) == 1


@pytest.mark.parametrize("system", PROTOCOLS)
def test_a_dead_node_is_a_connection_error(system):
    with serving(None, None) as node:
        pass
    with pytest.raises(ConnectionError):
        system.Client(node, [node])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("system", "answer", "outcome"),
    [
        (etcd.Etcd, (503, '{"code": 14, "message": "etcdserver: request timed out"}'), ConnectionError),
        (etcd.Etcd, (429, '{"code": 8, "message": "etcdserver: too many requests"}'), Fail),
        (etcd.Etcd, (429, '{"code": 8, "error": "etcdserver: too many requests"}'), Fail),
        (etcd.Etcd, (502, "Bad Gateway"), ConnectionError),
        (redis.Redis, b"-READONLY a replica", Fail),
        (redis.Redis, b"-LOADING the dataset", Fail),
        (redis.Redis, b"*2\r\n:1\r\n-WRONGTYPE not a list", ConnectionError),
        (nats.Nats, {"error": {"err_code": 10008}}, ConnectionError),
        (zookeeper.Zookeeper, (-112, b""), ConnectionError),
    ],
)
def test_an_error_is_never_a_success(system, answer, outcome):
    with client_of(system, lambda _: answer) as client, pytest.raises(outcome):
        client.write("k", 1)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("operation", "argument", "at", "code", "outcome"),
    [
        ("txn", [["append", "k", 1]], "INSERT", 1213, Fail),
        ("txn", [["append", "k", 1]], "COMMIT", 1213, OSError),
        ("add", 1, "INSERT", 1213, OSError),
        ("add", 1, "INSERT", 1047, Fail),
    ],
)
def test_a_galera_deadlock_leaves_a_commit_in_doubt(operation, argument, at, code, outcome, monkeypatch):
    def execute(statement, values=()):
        if statement.startswith(at):
            raise OSError(code, "no")

    db = MagicMock(OperationalError=OSError)
    db.cursor().__enter__().execute = execute
    monkeypatch.setattr(galera, "connect", lambda node: db)
    db.cursor().execute = execute
    for client in (
        galera.Galera.Client,
        type("Extended", (galera.Galera.Client,), {"own": lambda self: None}),
    ):
        with pytest.raises(outcome):
            getattr(client(None, ()), operation)(argument)


def test_a_redis_client_names_the_master_that_it_was_sent_to():
    with serving(speak_redis, None) as master:
        replica = Node("node-2", Path(), {"redis": Address("127.0.0.2:6379")}, master.address)
        with closing(redis.Redis.Client(replica, [replica, master])) as client:
            assert client.node is master


def test_a_late_nats_reply_answers_no_other_request():
    with client_of(nats.Nats, lambda body: {"seq": int(body)}) as client:
        assert [client.request("any", str(number))["seq"] for number in range(3)] == [0, 1, 2]


def test_nats_members_come_from_all_pages_and_only_from_a_leader():
    elements = list("23456")
    cluster = {"leader": "node-1"}

    def page(body):
        listed = elements[json.loads(body)["offset"] :][:2]
        state = {"subjects": {f"crosswind.set.{element}": 1 for element in listed}}
        answer = {"total": len(elements), "cluster": cluster, "state": state}
        elements[:] = "123456"  # an add shifts the later pages
        return answer

    with client_of(nats.Nats, page) as client:
        assert client.members() == list("23456")
        cluster.clear()
        with pytest.raises(Fail, match="no leader"):
            client.members()


def test_the_nats_monitor_is_asked_without_a_proxy(monkeypatch):
    with (
        serving(speak_http, lambda _: (502, "")) as proxy,
        serving(speak_http, lambda _: (200, "{}")) as node,
    ):
        monkeypatch.setenv("http_proxy", f"http://{proxy.address['client']}")
        monkeypatch.setenv("no_proxy", "")
        assert nats.monitor(node, "varz") == {}


def test_a_zookeeper_subclass_may_encode_its_own_requests():
    with client_of(zookeeper.Zookeeper, lambda request: (0, request)) as client:
        assert client.request(zookeeper.SYNC, zookeeper.node_at("a")) == b"\0\0\0\x09\0\0\0\x02/a"


@pytest.mark.slow
@pytest.mark.parametrize("loading", ["from {file} import {name} as System", "System = load('{file}.py')"])
@pytest.mark.parametrize(("system", "answer"), [(redis.Redis, b":7"), (nats.Nats, {"seq": 7})])
def test_a_copy_may_have_the_name_of_its_library(system, answer, loading, tmp_path):
    copy = Path(shutil.copy(sys.modules[system.__module__].__file__, tmp_path))
    with serving(PROTOCOLS[system], lambda _: answer) as node:
        program = f"""if True:
            from crosswind.system.interface import Address, Node
            from crosswind.system.loading import load
            {loading.format(file=copy.stem, name=system.__name__)}
            ports = dict.fromkeys(System.ports, Address({node.address["client"]!r}))
            client = System.Client(Node("n", None, ports, ports), [])
            print(client.new_id(), __import__({copy.stem!r}).__file__)
            client.close()
        """
        said = subprocess.check_output([sys.executable, "-c", program], cwd=tmp_path, text=True, timeout=60)
    assert said == f"7 {copy}\n"
