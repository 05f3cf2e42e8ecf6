"""Runs a program on real servers, as the scenario of an exploration."""

import contextlib
import functools
import socket
import threading
import time
import weakref
from pathlib import Path

import crosswind
from tests.truth.client import Broken, Client, Request, functions, outcome
from tests.truth.wires import PAUSE_S, SCHEMA, WIRES, PostgresWire


class Postgres(crosswind.Postgres):
    """A server that has the programs' tables once it is ready."""

    def ready(self, node):
        if is_ready := super().ready(node):
            with contextlib.closing(PostgresWire(f"{node.host}:{node.port}")) as wire:
                wire.connect()
                wire.send(Request("hello"))
                if not wire.call("SELECT tablename FROM pg_tables WHERE tablename = 'cells'"):
                    wire.call(SCHEMA)
        return is_ready


def roles(program, address, jobs=1):
    """Return the system. address: of the shared server, which neither several jobs nor a restart can use"""
    system = {"db": crosswind.External(address)}
    if "restart" in program.faults or (jobs != 1 and not program.switches):
        system["db"] = crosswind.Redis() if program.server == "redis" else Postgres(fsync="off")
    if program.trigger not in ("", "push"):
        is_service = program.trigger == "call"
        trigger = "{listen}" if is_service else program.trigger
        block_s = "0" if program.switches else "0.01"
        arguments = [program.server, "{db}", program.source, "yes" * program.greets, trigger, block_s]
        system["worker"] = crosswind.Program(
            ["{python}", "-S", "-m", "tests.truth.worker", *arguments],
            env={"PYTHONPATH": str(Path(__file__).parents[2])},
            **{"port": 8000} if is_service else {"ready": "ready"},
        )
    return system


class Scenario:
    """Appends the outcome of each run to a file, since runs may be in several processes.

    bug: an outcome at which the scenario fails. Without one, it never does, so that the search goes on
    """

    def __init__(self, program, path, bug=None):
        self._program = program
        self._path = path
        self._bug = bug
        self._processes = weakref.WeakKeyDictionary()

    def __call__(self, app, key):
        if app not in self._processes:
            self._processes[app] = Process(self._program, app)
        outcomes = self._processes[app].run(app, key)
        with self._path.open("a") as file:
            file.write("".join(f"{it}\n" for it in outcomes))
        assert self._bug not in outcomes, "the bug"

    def close(self):
        for process in self._processes.values():
            process.close()


class Process:
    """The state of a program that lasts from run to run on one cluster: its memory and its connections."""

    def __init__(self, program, app):
        self.program = program
        self.app = weakref.proxy(app)
        self.memory = 0
        self._functions = functions(program.source)
        self._runs = 0
        self._heard = 0
        self._reports = Path(app.directory, "reports")
        queue = str(self._reports.parent.resolve())
        wire = WIRES[program.server]
        is_withheld = self._is_withheld if {"hang", "late-reply"} & set(program.faults) else None
        self._direct = wire(str(app.address("db", direct=True)), queue)
        self._wires = {
            name: _Local(self, wire(str(app.address("db")), queue, is_withheld))
            for name in self._functions
            if name != "worker" or program.trigger == "push"
        }
        self._clients = {name: Client(it, greets=program.greets) for name, it in self._wires.items()}
        self._connect_directly()
        if program.trigger == "push":
            self._clients["worker"].ask("listen")

    def close(self):
        for it in (self._direct, *self._wires.values()):
            it.close()

    def run(self, app, key):
        """Return the outcomes of one run."""
        self._runs += 1
        if self.program.trigger == "tick":
            return self._beside_ticks(app)
        main, *later = self.program.parts
        is_due = later and self._runs % self.program.period == 0
        return [self._part(app, names, key + names[0]) for names in [main, *later * bool(is_due)]]

    def _beside_ticks(self, app):
        """Return an outcome for each round of the worker, which only reads."""
        run = self._direct.run = self._wires["A"].real.run = self._direct.queue
        self._direct.call(f"DEL {run} {run}:x")
        since = len(self._next_reports())
        [log] = app.together(functools.partial(self._call, "A"))
        rounds = {it.partition(" ")[2] for it in self._next_reports()[since - 1 :]}
        return [outcome(0, {"A": log, "worker": it}, self._direct.cells(), 0) for it in rounds]

    def _next_reports(self):
        """Return the worker's reports, once it has made a whole further round."""
        self._reports.touch()
        count = len(self._reports.read_text().splitlines())
        while len(lines := self._reports.read_text().splitlines()) < count + 2:
            time.sleep(PAUSE_S)
        return lines

    def _subscriber(self):
        self._wires["worker"].real.await_push()
        self._clients["worker"].run(self._functions["worker"])

    def poll_flag(self, wire):
        """Poll until the flag is set, which takes another number of polls in each run."""
        left = 3 + self._runs % 3
        while (answer := wire.send(Request("get", "flag"))) != 1:
            if answer in ("reset", "closed"):
                wire.close()
                wire.connect()
            left = left - 1
            if not left:
                self._direct.send(Request("set", "flag", 1))
        return 1

    def _part(self, app, names, run):
        program = self.program
        actors = [it for it in names if it != "worker"]
        self.await_server()
        for wire in (self._direct, *(self._wires[it].real for it in actors)):
            wire.run = run
        self._direct.prepare()
        if program.trigger == "watch":
            self._direct.call(f"HSETNX {self._direct.queue} job none")
        self.memory = kept = 0 if program.switches else self.memory
        for name in actors:
            while program.pools and name != "later" and not self._clients[name].is_open:
                with contextlib.suppress(Broken):
                    self._clients[name].open()
        calls = [functools.partial(self._call, it) for it in actors]
        if program.trigger == "push":
            subscriber = threading.Thread(target=self._subscriber, daemon=True)
            subscriber.start()
        logs = dict(
            zip(actors, app.together(*calls) if program.switches else [it() for it in calls], strict=True)
        )
        if program.trigger == "push":
            subscriber.join()
            logs["worker"] = "nothing"
        elif "worker" in names:
            logs["worker"] = None if "cancel -> 1" in logs.get("A", "") else self._await_worker(run)
        self.await_server()
        return outcome(kept, logs, self._direct.cells(), self.memory)

    def _call(self, name):
        log = self._clients[name].run(self._functions[name])
        if not self.program.pools or name == "later":
            self._clients[name].close()
        return log

    def _await_worker(self, run):
        """Return the worker's log, or None if it has taken the job, and is idle again without a report."""
        if not self.program.switches:
            self._direct.send(Request("submit"))
        taken_at = None
        while True:
            if taken_at is None and self.program.faults and not self._direct.has_jobs():
                taken_at = len(self._reports.read_text())
            text = self._reports.read_text() if self._reports.exists() else ""
            if log := text.partition(f"{run} ")[2].partition("\n")[0]:
                return log
            if taken_at is not None and "idle" in text[taken_at:]:
                return None
            time.sleep(PAUSE_S)

    def _connect_directly(self):
        self._direct.close()
        self._direct.connect()
        assert self._direct.send(Request("hello")) == 1

    def await_server(self):
        """Wait until a server that was killed has started again, and has loaded its data."""
        while "restart" in self.program.faults and self._direct.send(Request("clear", "nothing")) != 0:
            time.sleep(PAUSE_S)
            with contextlib.suppress(OSError, AssertionError):
                self._connect_directly()

    def _is_withheld(self):
        new = self.app.exchanges(self._heard)
        self._heard = new[-1].index + 1 if new else self._heard
        return bool(new) and new[-1].fault in ("hang", "late-reply")


class _Local:
    """A wire that answers the requests that do not go to the server, and passes on the others."""

    def __init__(self, process, real):
        self._process = process
        self.real = real
        self.close = real.close
        self.pause = real.pause

    def connect(self):
        self._process.await_server()
        self.real.connect()

    def send(self, request):
        process = self._process
        if request.verb in ("keep", "kept"):
            process.memory = request.value if request.verb == "keep" else process.memory
            return process.memory
        if request.verb == "wait":
            return process.poll_flag(self.real)
        if request.verb == "look":
            process.app.exchanges(
                1 << 30
            )  # once the proxies answer, they have done what follows their last reply
            return self.real.is_dead()
        if request.verb == "submit" and process.program.trigger == "call":
            address = process.app.address("worker")
            with socket.create_connection((address.host, address.port)) as service:
                service.sendall(f"POST /jobs HTTP/1.1\r\nHost: a\r\nRun: {self.real.run}\r\n\r\n".encode())
                return int(bool(service.recv(1000)))
        verb = request.verb == "submit" and {"watch": "post", "push": "publish"}.get(process.program.trigger)
        return self.real.send(Request(verb) if verb else request)
