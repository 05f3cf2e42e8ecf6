"""Writes a small program from a seed. The seed's remainder chooses its family, and chance does the rest."""

import itertools
from dataclasses import dataclass
from random import Random

from tests.truth.client import functions

BREAKS = ("lose-request", "lose-reply", "close")
IDLE = ("close-idle", "reset-idle")
HANDLED = {
    "lose-request": "Reset",
    "lose-reply": "Reset",
    "reset-idle": "Reset",
    "hang": "Timeout",
    "late-reply": "Timeout",
    "error-reply": "Refused",
}


@dataclass(frozen=True)
class Program:
    """Functions of a client (client.py), and how to explore them.

    source:   defines the actors A, B and C, and perhaps `worker` and `later`
    depth:    how many faults a run has. switches: if above 0, the actors run at the same time
    greets:   whether a connection has a handshake. pools: whether it lasts to the next run
    trigger:  how the worker gets its job: it may "pop", "block", "watch" a field, or be a service to "call".
              It may also "tick" without a job, or be a thread that gets a "push"
    assumed:  as for `explore`
    period:   `later` runs after the actors in every run of this number, with its own data and outcome
    excuse:   why no search through proxies can be complete, if that is so
    """

    source: str
    server: str = "redis"
    faults: tuple = ()
    depth: int = 1
    switches: int = 0
    greets: bool = False
    pools: bool = False
    trigger: str = ""
    period: int = 0
    excuse: str = ""
    assumed: str = "sample"

    @property
    def parts(self):
        """Return the groups of functions that have one outcome together."""
        names = tuple(it for it in functions(self.source) if it != "later")
        return [names, *([("later",)] if self.period else [])]

    def __str__(self):
        settings = (f"{name}={value!r}" for name, value in vars(self).items() if value and name != "source")
        return f"Program('''\n{self.source}''', {', '.join(settings)})"


def indent(lines):
    return [f"    {it}" for it in lines]


class Writer:
    """The random choices of one program. Statements are lists of lines, and `n` holds the last answer."""

    def __init__(self, seed):
        self.rng = Random(seed)
        self._values = itertools.count(2)
        self.server = self.rng.choice(["redis", "redis", "postgres"])
        self.faults = ()
        self.cells = "xxy"
        # Whether handlers leave a mark in the process, and whether the client looks at idle connections.
        self.marks = self.looks = False

    def chance(self, share):
        return self.rng.random() < share

    def pick_faults(self, count, among):
        self.faults += tuple(self.rng.sample(among, count))

    def program(self, bodies, **settings):
        source = "".join(
            f"def {name}(db, n=0):\n" + "\n".join(indent(it)) + "\n" for name, it in bodies.items()
        )
        settings = {"pools": self.chance(0.4), "greets": self.chance(0.4)} | settings
        settings["greets"] |= self.server == "postgres"
        return Program(source, self.server, self.faults, **settings)

    def write(self, cell=None):
        cell = cell or self.rng.choice(self.cells)
        value = next(self._values)
        calls = [f"set({cell!r}, {value})", f"set({cell!r}, n + {value})", f"add({cell!r}, {value})"]
        calls += [f"claim({cell!r}, {value})", f"clear({cell!r})"]
        calls += [f"swap('x', {value})"] * (self.server == "redis" and cell == "x")
        call = self.rng.choice(calls)
        return [f"db.{call}" if call.startswith("set") else f"n = db.{call}"]

    def read(self):
        return [f"n = db.get({self.rng.choice(self.cells)!r})"]

    def request(self):
        return self.read() if self.chance(0.3) else self.write()

    def requests(self, count):
        """Return statements that make this many requests, whichever branch they take."""
        lines = self.request()
        for _ in range(count - 1):
            if self.chance(0.3):
                lines += ["if n:", *indent(self.request()), "else:", *indent(self.request())]
            else:
                lines += self.request()
        return lines

    def transaction(self, cell=None):
        first = self.write(cell)
        if self.server == "postgres" and self.chance(0.5):
            first = [f"n = db.{self.rng.choice(['get', 'get_for_update'])}({cell or 'x'!r})"]
        return ["with db.transaction():", *indent([*first, *self.look(), *self.write(cell)])]

    def look(self):
        return ["db.reconnect_if_dead()"] * (self.looks and self.chance(0.7))

    def guarded(self, body):
        """Return statements with a handler for their errors, or a bounded retry, or neither."""
        errors = ["Broken", *(HANDLED.get(it, "Closed") for it in self.faults)]
        caught = self.rng.choice(errors)
        mark = [f"db.keep({next(self._values)})"] * self.marks
        how = self.rng.choice(["retry", "handle", "handle", "ignore", *(["raise"] if not self.marks else [])])
        if how == "raise":
            return body
        if how == "retry":
            attempt = ["try:", *indent([*body, "break"]), f"except {caught}:", *indent(mark or ["pass"])]
            return [f"for _ in range({self.rng.choice([2, 3])}):", *indent(attempt)]
        handler = mark + (self.write() if how == "handle" else [])
        lines = ["try:", *indent(body), f"except {caught}:", *indent(handler or ["pass"])]
        if caught != "Broken" and self.chance(0.5):
            lines += ["except Broken:", *indent(self.request())]
        return lines + (["else:", *indent(self.write())] if how == "handle" and self.chance(0.4) else [])

    def work(self, count, transactions=0.3):
        """Return this many guarded statements. The first writes, so that every fault fits an exchange."""
        lines = []
        for place in range(count):
            plain = self.requests(self.rng.choice([1, 1, 2])) if place else self.write()
            lines += self.guarded(self.look() + (self.transaction() if self.chance(transactions) else plain))
        return lines


def one_fault(w):
    w.pick_faults(3, [*BREAKS, "error-reply"])
    bodies = {"A": w.work(2)} if w.chance(0.7) else {"A": w.work(1), "B": w.work(1)}
    return w.program(bodies)


def silence(w):
    w.pick_faults(1, ["hang", "late-reply"])
    w.pick_faults(1, BREAKS)
    return w.program({"A": w.work(2, transactions=0.3 * (w.server == "redis"))})


def two_faults(w):
    w.pick_faults(w.rng.choice([1, 1, 2]), [*BREAKS, "error-reply"])
    is_small = len(w.faults) > 1 or "close" in w.faults
    return w.program({"A": w.work(1 if is_small else 2, transactions=0.15)}, depth=2)


def idle(w):
    w.pick_faults(w.rng.choice([1, 2]), IDLE)
    w.looks = True
    return w.program({"A": w.work(2, transactions=0.5) + w.request()}, pools=w.chance(0.6))


def damage(w):
    """A handler leaves a mark in the process, which changes the next run."""
    w.pick_faults(2, [*BREAKS, *IDLE, "error-reply"])
    w.marks = True
    repair = ["if db.kept():", *indent(["db.keep(0)", *(w.request() if w.chance(0.5) else [])])]
    return w.program({"A": repair + w.work(2, transactions=0.15) + w.request()})


def later_runs(w):
    w.pick_faults(2, BREAKS)
    shares_names = w.chance(0.3)
    w.server = w.server if shares_names else "redis"
    w.cells = "x"
    usual = w.work(1, transactions=0) + w.request()
    w.cells = "x" if shares_names else "y"
    excuse = "a later run has more exchanges of a usual name" * shares_names
    return w.program(
        {"A": usual, "later": w.work(1, transactions=0)}, period=w.rng.choice([2, 4, 5]), excuse=excuse
    )


def killed(w):
    if w.chance(0.3):
        w.server = "redis"
        w.faults = ("restart",)
        return w.program({"A": w.work(1, transactions=0)}, greets=False)
    w.pick_faults(1, [*BREAKS, "crash", "crash", "error-reply"])
    trigger = w.rng.choice(["pop", "block"]) if w.server == "redis" else "pop"
    return w.program({"worker": w.work(w.rng.choice([1, 2]))}, trigger=trigger)


def race(w):
    lengths = w.rng.choice([(2, 2), (2, 2), (3, 2), (2, 1, 1)])
    return w.program({name: w.requests(it) for name, it in zip("ABC", lengths, strict=False)}, switches=2)


def race_of_transactions(w):
    w.server = w.rng.choice(["postgres", "postgres", "redis"])
    first = w.transaction("x") + (w.request() if w.chance(0.4) else [])
    return w.program({"A": first, "B": w.transaction("x") if w.chance(0.6) else w.requests(2)}, switches=2)


def race_with_polls(w):
    if w.chance(0.3):
        bodies = {
            "A": [*w.request(), "db.set('flag', 1)", *w.requests(2)],
            "B": ["db.await_flag()", *w.requests(2)],
        }
    else:
        tries = w.rng.choice([None, 2, 4, 5])
        bodies = {}
        for name in "AB":
            locked = [*w.requests(w.rng.choice([1, 2])), "db.clear('lock')"]
            bodies[name] = [f"if db.acquire({tries}):", *indent(locked), "else:", *indent(w.request())]
    return w.program(bodies, switches=w.rng.choice([1, 2]))


def race_in_memory(w):
    """The actors share a local cache, so it matters when a reply arrives."""
    bodies = {}
    for name in "AB":
        local = [["db.keep(n + 1)"], ["db.keep(0)"], ["n = db.kept()"], []]
        bodies[name] = [
            *w.request(),
            *w.rng.choice(local),
            *w.request(),
            *w.rng.choice(local[: 1 + (name == "B")]),
        ]
    return w.program(bodies, switches=w.rng.choice([1, 2]))


def race_with_worker(w):
    trigger = w.rng.choice(["pop", "block", "watch"]) if w.server == "redis" else "pop"
    w.cells = w.rng.choice(["x", "y", "xy"])
    before = w.write() if w.chance(0.5) else []
    bodies = {"A": [*before, "db.submit()", *w.write(), *w.request()], "worker": w.read() + w.write()}
    return w.program(bodies, switches=2, trigger=trigger)


def race_with_a_fault(w):
    w.pick_faults(1, BREAKS[:2])
    w.cells = "x"
    recovery = ["try:", *indent(w.write()), "except Broken:", *indent(w.requests(2))]
    return w.program({"A": recovery, "B": w.requests(2)}, switches=1, pools=True)


def race_out_of_reach(w):
    """These races happen where no proxy holds a request."""
    if w.chance(0.5):
        w.server = "postgres"
        bodies = {name: [*w.request(), "db.insert_unless_exists()"] for name in "AB"}
        return w.program(bodies, switches=1, excuse="a race within a statement")
    w.cells = "x"
    bodies = {
        "A": [*w.request(), "db.submit()"],
        "B": w.write() + w.request(),
        "worker": w.read() + w.write(),
    }
    return w.program(bodies, switches=1, trigger="call", excuse="work after a service's answer")


def retry_budget(w):
    """The process has one retry in its whole life."""
    w.server = "redis"
    lines = []
    w.pick_faults(1, BREAKS[:2])
    for write in [w.write() for _ in range(w.rng.choice([2, 3]))]:
        retry = ["if not db.kept():", *indent(["db.keep(1)", *write])]
        lines += ["try:", *indent(write), "except Broken:", *indent(retry)]
    return w.program({"A": lines}, greets=False, assumed="all")


def wait_loop(w):
    """The read after the loop looks like one more poll."""
    w.server = "redis"
    w.pick_faults(2, [*BREAKS, "error-reply"])
    w.cells = "x"
    reads = [line for _ in range(w.rng.choice([1, 2])) for line in w.guarded(["n = db.get('flag')"])]
    return w.program({"A": ["db.wait_for_outsider()", *reads, *w.write()]}, greets=False)


def race_with_ticks(w):
    w.server = "redis"
    writes = [f"db.add({it!r}, 1)" for it in w.rng.sample("xy", 2)]
    reads = [f"db.get({it!r})" for it in w.rng.sample("xy", 2)]
    bodies = {"A": (w.read() if w.chance(0.5) else []) + writes, "worker": reads}
    return w.program(bodies, switches=w.rng.choice([1, 2]), trigger="tick")


def race_with_a_push(w):
    if w.server == "redis" and w.chance(0.5):
        bodies = {"A": ["db.submit()", *w.request(), "db.cancel()"], "worker": w.write()}
        return w.program(bodies, switches=2, trigger="block")
    looks = [f"db.set({it!r}, db.kept() + 1)" for it in "xy"]
    bodies = {"A": ["db.submit()", *w.request(), *looks], "worker": ["db.keep(5)"]}
    return w.program(bodies, switches=2, trigger="push")


FAMILIES = (
    *(one_fault, silence, two_faults, idle, damage, later_runs, killed),
    *(race, race_of_transactions, race_with_polls, race_in_memory, race_with_worker, race_with_a_fault),
    *(race_out_of_reach, two_faults, retry_budget, wait_loop, race_with_ticks, race_with_a_push),
)


def family(seed):
    return FAMILIES[seed % len(FAMILIES)]


def generate(seed):
    return family(seed)(Writer(seed))
