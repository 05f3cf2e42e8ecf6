"""Real clients read each passing error as what it is, real servers do what it says, and the connection goes on."""

import contextlib
import http.client
from functools import partial

import grpc
import pytest

import crosswind
from tests.systems.protocols.test_bugs_by_name import Bank

pytestmark = [pytest.mark.slow, pytest.mark.systems]


@contextlib.contextmanager
def serving(role):
    """Start one server. Yield its address, and a block that expects an error of the exchange `at`."""

    @contextlib.contextmanager
    def failing(at, error, match=None, **how):
        with (
            app.fault("error-reply", "client", "server", at=at, **how),
            pytest.raises(error, match=match),
        ):
            yield

    with crosswind.start(type("One", (), {"roles": {"server": role}})) as app:
        yield app.address("server"), failing


def test_a_grpc_channel_goes_on_after_unavailable():
    with serving(Bank().roles["bank"]) as (at, failing), grpc.insecure_channel(at) as channel:
        pay, count, refuse, echo = (
            partial(channel.unary_unary(f"/shop.Bank/{name}"), timeout=30)
            for name in ("Pay", "Count", "Refuse", "Echo")
        )
        with failing("Pay", grpc.RpcError, "UNAVAILABLE"):  # the caller misses the server's first headers
            pay(b"after")
        with failing("Pay", grpc.RpcError, "UNAVAILABLE", before=True):
            pay(b"before")
        assert (count(b"before"), count(b"after")) == (b"0", b"1")
        large = b"x" * 3_000_000
        for before in (False, True) * 3:  # what is dropped must not use up the connection's window
            with failing("Echo", grpc.RpcError, "UNAVAILABLE", before=before):
                echo(large)
        assert echo(large) == large
        with pytest.raises(grpc.RpcError, match="no money"):
            refuse(b"")


def test_a_gateway_fails_before_or_after_the_server_has_acted():
    server = crosswind.Program("{python} -u -m http.server -b {listen.host} {listen.port}", port=8000)
    with crosswind.start(type("Files", (), {"roles": {"web": server}})) as app:
        client = http.client.HTTPConnection(app.address("web"), timeout=30)
        for path, before, status in (("/early", True, 503), ("/late", False, 502)):
            with app.fault("error-reply", "client", "web", at=path, before=before):
                client.request("GET", path)
                with client.getresponse() as response:
                    assert (response.status, response.read()[:6]) == (status, b"<html>")
        app.eventually(lambda: "/late" in app.output("web"))
        assert "/early" not in app.output("web")
