"""Users' parsers: the one in the manual works, and one that is wrong does not harm traffic."""

import re
import socket
import sys
import threading
from pathlib import Path
from random import Random

import pytest

import crosswind
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.proxies.exchanges import Watcher
from crosswind.clusters.proxies.exchanges.packing import pack
from tests.clusters.proxies.protocols.talks import TALKS, labels, replies, watch

MANUAL = (Path(__file__).parents[3] / "docs/reference/protocols.md").read_text()
COUNTER = """
import socketserver, sys

class Count(socketserver.StreamRequestHandler):
    def handle(self):
        for line in self.rfile:
            added.extend(line.split()[1:] if line.startswith(b"ADD") else [])
            self.wfile.write(b"%d\\n" % len(added))

added, (host, port) = [], sys.argv[1].split(":")
socketserver.ThreadingTCPServer.allow_reuse_address = True
socketserver.ThreadingTCPServer((host, int(port)), Count).serve_forever()
"""


def doing(mistake):
    class Wrong(crosswind.Parser):
        def requests(self, stream):
            while True:
                exchange = yield from stream.begin("lines")
                exchange.name = "ask"
                mistake(stream)
                yield from stream.line()

        def replies(self, stream):
            yield from stream.line()

    return Wrong


class Stuck(doing(print)):
    def requests(self, stream):
        while True:
            yield from stream.begin("lines")


class Needy(doing(print)):
    requires = {"no_such_library": "pip install no-such-library"}


@pytest.mark.parametrize(
    ("parser", "problem"),
    [
        (doing(lambda stream: {}["swordfish"]), r"parser Wrong raised KeyError at test_watcher.py:\d+"),
        (doing(lambda stream: sys.exit()), "parser Wrong raised SystemExit at .*"),
        (doing(lambda stream: stream.skip(999)), "parser Wrong raised ValueError at .*"),
        (
            doing(lambda stream: setattr(stream.exchange, "routine", b"yes")),
            "parser Wrong raised TypeError at .*",
        ),
        (
            doing(lambda stream: setattr(stream.exchange, "refusal", "busy")),
            "parser Wrong raised AttributeError .*",
        ),
        (doing(lambda stream: None), "parser Wrong returned; .*"),
        (Stuck, "parser Stuck raised RuntimeError at .*"),
        (Needy, "names for Needy need no_such_library: pip install no-such-library"),
    ],
    ids=range(8),
)
def test_traffic_passes_a_wrong_parser_and_one_line_says_why_it_has_no_names(parser, problem):
    for random in (None, Random(0)):
        last = watch([(b"GET swordfish\n", b"1\n")] * 2, random, Watcher(parser))[-1]
        assert last.label == "turn -> reply"
        assert re.fullmatch(problem, last.exchange.problem)


def test_our_parsers_get_what_a_users_does_not_recognise():
    class Choosy(Stuck):
        @staticmethod
        def recognises(side, first):
            return None if len(first) < 3 else first.startswith(b"SAY")

    talk = TALKS["postgres"]
    assert replies(watch(talk, Random(1), Watcher(Choosy))) == labels(talk)


@pytest.mark.parametrize(
    ("parser", "said"),
    [
        (Stuck(), "expected a subclass of crosswind.Parser"),
        (crosswind.Parser, "with `requests` and `replies`"),
        (type("Locked", (Stuck,), {"lock": threading.Lock()}), "cannot be copied"),
    ],
)
def test_what_is_no_parser_is_refused(parser, said):
    with pytest.raises(ClusterError, match=f"parser of role db .*{said}"):
        pack(parser, "db")


@pytest.mark.slow
def test_the_parser_of_the_manual_names_and_fails_exchanges_in_the_proxies(tmp_path):
    (tmp_path / "counter.py").write_text(COUNTER)
    code = re.search(r"```python\n(.*?)```", MANUAL, re.DOTALL)[1]
    example = {"__file__": str(tmp_path / "test.py")}
    exec(code.replace("stream.answer(exchange)", "stream.answer(exchange); print(verb, flush=True)"), example)

    with crosswind.start(example["Counter"]) as app:
        at = app.address("counter")
        with socket.create_connection((at.host, at.port), 10) as server, server.makefile("rb") as lines:

            def ask(line):
                server.sendall(line)
                return lines.readline()

            with app.fault("error-reply", "client", "counter", at="ADD"):
                assert ask(b"ADD a\n") == b"BUSY\n"
            assert ask(b"ADD b\n") == b"1\n"
            assert ask(b"\n") == b"1\n"  # the parser raises
        said = [it.label for it in app.exchanges() if it.side == "reply"]
        assert said == ["ADD -> error", "ADD -> ok", "turn -> reply"]
