"""Stores whose server dies, or whose client fails, before any fault. Their correct twin is described.Setsid."""

import itertools
import json
import sys

from crosswind.system.interface import Fail
from tests.systems.stores.described import Hopeless, Setsid

# Answers nothing, and aborts at its first request.
ABORTS = """
import os, resource, socket, sys
resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
listener = socket.create_server((sys.argv[1], int(sys.argv[2])))
while not listener.accept()[0].recv(1):
    pass
os.abort()
"""


class Aborts(Hopeless, Setsid):
    def start(self, node, nodes):
        return [
            sys.executable,
            "-IS",
            "-c",
            ABORTS,
            node.listen["store"].host,
            str(node.listen["store"].port),
        ]


class GivesUp(Aborts):
    def start(self, node, nodes):
        return [word.replace("os.abort()", "os._exit(0)") for word in super().start(node, nodes)]


class DiesAtStart(Setsid):
    def start(self, node, nodes):
        return ["sh", "-c", "ulimit -c 0; kill -SEGV $$"]


class Garbles(Setsid):
    class Client(Setsid.Client):
        calls = itertools.count()

        def add(self, element):
            super().add(element if next(self.calls) < 20 else json.loads("{"))


class GarblesAtOnce(Setsid):
    class Client(Setsid.Client):
        def add(self, element):
            json.loads("{")


class Unimplemented(Setsid):
    class Client(Setsid.Client):
        def add(self, element):
            raise NotImplementedError


class Refuses(Setsid):
    class Client(Setsid.Client):
        def add(self, element):
            raise Fail("unknown command")


class NeverAnswers(Setsid):
    class Client(Setsid.Client):
        def add(self, element):
            raise TimeoutError


class Invents(Setsid):
    class Client(Setsid.Client):
        def members(self):
            return [*super().members(), 10**9]


class HasLeftovers(Setsid):
    class Client(Setsid.Client):
        def members(self):
            return [*super().members(), 7]
