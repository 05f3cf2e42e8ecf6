"""A load and its final reads on clients in memory. Time is virtual, so the same seed gives the same history."""

import asyncio
import selectors
from pathlib import Path
from types import SimpleNamespace

from crosswind.checkers.history import History
from crosswind.clusters.user.clients.client import UserClient
from crosswind.clusters.user.clients.routes import ClientRoutes
from crosswind.harness.clients.load import Load
from crosswind.harness.clients.recorder import Recorder
from crosswind.harness.clients.roll_call import RollCall
from crosswind.harness.planning.plan import Plan
from crosswind.system.interface import Node

NODES = {name: Node(name, Path(), {}, {}) for name in ("a", "b")}


class VirtualLoop(asyncio.SelectorEventLoop):
    def __init__(self):
        self.now_s = 0.0
        selector = selectors.SelectSelector()
        selector.select = self.pass_time
        super().__init__(selector)

    def pass_time(self, seconds):
        self.now_s += seconds + 1e-6
        return []

    def time(self):
        return self.now_s


def run(workload, client, *, seed=1, seconds=3.0, catch_up_s=3.0, before_the_end=lambda: None, **facts):
    """Return the history of a run on two nodes. client: a class whose methods do not block"""

    class Client(client):
        async def on_the_loop(self):
            """Tell Crosswind to call the methods in the event loop."""

    options = SimpleNamespace(uncertain=(), failed=(), timeout_s=2, timeout_of=lambda _: 2)
    routes = ClientRoutes(NODES)
    clients = SimpleNamespace(
        has_sessions=False,
        blocking=False,
        sites=lambda _: {name: name for name in NODES},
        make=lambda slot, _: UserClient(
            Client, NODES, first=slot.pinned or "a", turn=str, options=options, routes=routes
        ),
    )

    async def is_ready(node):
        return ""

    async def phases():
        loop = asyncio.get_running_loop()
        stop = asyncio.Event()
        recorder = Recorder(lambda: int(loop.time() * 1e9))
        plan = Plan("append", ("none",), seed, rate=100, concurrency=6)
        load = Load(plan, workload, None, recorder, clients)
        roll_call = RollCall(load, list(NODES), list(NODES), catch_up_s, is_ready)
        await load.rehearse(10)
        await roll_call.before()
        loop.call_later(seconds, stop.set)
        await load.run(stop)
        before_the_end()
        await roll_call.after()
        final = await roll_call.final_reads()
        return History(recorder.ops, facts={"final_reads": final, **facts})

    with asyncio.Runner(loop_factory=VirtualLoop) as runner:
        return runner.run(phases())
