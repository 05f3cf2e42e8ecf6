"""`error-reply` and HAProxy in front of a service that is dead, or that dies before it answers."""

import http.client
import os
import subprocess
from contextlib import closing

import grpc
import pytest

import crosswind
from crosswind.system.servers.programs import find_program
from tests.required import lacking

pytestmark = [pytest.mark.long, pytest.mark.systems]
HAPROXY = find_program("haproxy", also_in=("/usr/sbin",))
CONFIG = """\
defaults
  mode http
  retries 0
  option http-server-close
  http-reuse never
  timeout connect 30s
  timeout client 30s
  timeout server 30s
"""
# It notes each request in a file, and dies after that if the request says so.
SERVICE = """
import os, sys
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, HTTPServer
import grpc

def act(key):
    open(key.removesuffix("-fatal"), "w").close()
    if key.endswith("-fatal"):
        os._exit(1)
    return b""

class Web(BaseHTTPRequestHandler):
    def do_POST(self):
        act(self.path[1:])
        self.send_response(204)
        self.end_headers()
    do_HEAD = do_POST

if sys.argv[1] == "grpc":
    pay = {"Pay": grpc.unary_unary_rpc_method_handler(lambda key, _: act(key.decode()))}
    server = grpc.server(ThreadPoolExecutor(2), [grpc.method_handlers_generic_handler("shop.Bank", pay)])
    server.add_insecure_port(sys.argv[2])
    server.start()
    server.wait_for_termination()
host, port = sys.argv[2].split(":")
HTTPServer((host, int(port)), Web).serve_forever()
"""


class Gateway:
    ports = {"http": 8080, "inner": 8081}

    def __init__(self, front, back):
        self.front = front
        self.back = back

    def start(self, node, nodes):
        service = next(it for it in nodes if it.role == "service")
        (address,) = service.listen.values()
        # Two hops, because over HTTP/2 this gateway resets the stream instead of making a 502 of its own.
        outer, inner = node.listen.values()
        lines = (
            f"listen outer\n  bind {outer} {self.front}\n  server one {inner} {self.back}\n"
            f"listen inner\n  bind {inner} {self.back}\n  server one {address} {self.back}\n"
        )
        return crosswind.Start([HAPROXY, "-db", "-f", "haproxy.cfg"], files={"haproxy.cfg": CONFIG + lines})


def http1(method):
    def call(address, key):
        with closing(http.client.HTTPConnection(address, timeout=30)) as client:
            client.request(method, f"/{key}")
            with client.getresponse() as response:
                return response.status, response.getheader("Content-Type"), response.read()[:6]

    return call


def http2(address, key):
    options = [
        "-sS",
        "--noproxy",
        "*",
        "--http2-prior-knowledge",
        "-d",
        "",
        "-o",
        os.devnull,
        "-w",
        "%{http_code}",
    ]
    return subprocess.check_output(["curl", *options, f"http://{address}/{key}"])


def rpc(address, key):
    with grpc.insecure_channel(address) as channel, pytest.raises(grpc.RpcError) as raised:
        channel.unary_unary("/shop.Bank/Pay")(key.encode(), timeout=30)
    return raised.value.code()


@pytest.mark.parametrize(
    ("call", "front", "back"),
    [
        (http1("POST"), "", ""),
        (http1("HEAD"), "", ""),
        (http2, "proto h2", ""),
        (rpc, "proto h2", "proto h2"),
    ],
    ids=["POST", "HEAD", "HTTP/2", "gRPC"],
)
def test_a_gateway_fails_before_or_after_the_service_has_acted(tmp_path, call, front, back):
    if not HAPROXY.is_absolute():
        lacking("haproxy", "HAProxy", "not installed: apt install haproxy")
    (tmp_path / "service.py").write_text(SERVICE)
    service = crosswind.Program(
        ["{python}", tmp_path / "service.py", "grpc" if back else "http", "{listen}"], port=8000, restart=True
    )
    with crosswind.start(service=service, gateway=Gateway(front, back)) as app:

        def outcome(key, suffix=""):
            return call(app.address("gateway"), key + suffix), (app.node("service").directory / key).exists()

        with app.fault("error-reply", "client", "gateway", at=""):
            late = outcome("late")
        with app.stopped("service"):
            dead = outcome("dead")
        if call is not http2:  # it has no error at the request
            with app.fault("error-reply", "client", "gateway", at="", before=True):
                assert outcome("early") == dead
        assert late == outcome("died", "-fatal")
        assert (dead[1], late[1]) == (False, True)
