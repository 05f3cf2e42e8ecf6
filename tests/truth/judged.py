"""Lets the stores judge a generated program, and compares the findings with what the interpreter says is wrong.

The program has no assertion. A race is wrong if it has an outcome that neither serial order has. An action under a
fault is wrong if it can end without an error, and leave other data than without the fault.
"""

import contextlib
import io
import tempfile
from dataclasses import replace

import crosswind
from crosswind.applications.judgement.actions import Action, Answer, Case, Reply
from crosswind.applications.judgement.api import explore_cases
from tests.truth import interpreter
from tests.truth.client import Client, functions
from tests.truth.programs import Writer
from tests.truth.wires import RedisWire

# The last statement of an action under a fault. The interpreter's outcome then tells whether it was reached.
_SUCCEEDS = "db.keep(1)"


def generate(seed):
    """Return a race for an even seed, and else an action with faults."""
    writer = Writer(seed)
    writer.server = "redis"
    if seed % 2 == 0:
        # An action that changes nothing is not judged, so each also leaves a mark.
        bodies = {name: [*writer.request(), *writer.write(), "db.set('lock', 1)"] for name in "AB"}
        return writer.program(bodies, switches=2, pools=False, greets=False)
    writer.pick_faults(2, ["lose-request", "lose-reply"])
    body = [*writer.work(2, transactions=0), _SUCCEEDS]
    return writer.program({"A": body}, pools=False, greets=False)


def truth(program):
    """Return what is wrong with a program: any of "state", "replies" and "acknowledged"."""
    outcomes = interpreter.required(program)
    if not program.switches:
        successes = {it.removesuffix(" | keeps 1") for it in outcomes if it.endswith(" | keeps 1")}
        return {"acknowledged"} if len(set(map(_data, successes))) > 1 else set()

    first, second = program.source.split("def B")
    sources = program.source, f"def B{second}{first}"
    serial = {
        it for source in sources for it in interpreter.required(replace(program, source=source, switches=0))
    }
    if set(map(_data, outcomes)) - set(map(_data, serial)):
        return {"state"}
    return {"replies"} if set(map(_parts, outcomes)) - set(map(_parts, serial)) else set()


def _data(outcome):
    return outcome.rpartition(" | ")[2]


def _parts(outcome):
    return frozenset(outcome.split(" | "))


def judged(program):
    """Return what a judgement by the stores finds, in the words of `truth`, and its result."""
    actions = tuple(_action(name, function, program) for name, function in functions(program.source).items())
    with (
        tempfile.TemporaryDirectory() as directory,
        contextlib.chdir(directory),
        contextlib.redirect_stdout(io.StringIO()),
    ):
        result = explore_cases(
            {"db": crosswind.Redis("--appendonly", "no")},
            [Case(actions)],
            crosswind.Rules(late_watch_s=0),
            "race" if program.switches else program.faults,
            title="truth",
            command=str,
            switches=program.switches,
        )
    findings = [*result.findings, *result.to_review]
    if not program.switches:
        return {"acknowledged" for finding in findings if finding.rule == "acknowledged"}, result
    return {
        "replies" if part.kind.startswith("replies:") else "state" for it in findings for part in it.parts
    }, result


def agree(wrong, found):
    """Tell whether the findings are the truth.

    If each state is that of a serial order, but not with these replies, either of the two may be called wrong.
    """
    return bool(found) if "replies" in wrong else found - {"replies"} == wrong and bool(found) == bool(wrong)


class _Wire(RedisWire):
    has_succeeded = False

    def send(self, request):
        if request.verb == "keep":
            self.has_succeeded = True
            return 1
        return super().send(request)


def _action(name, function, program):
    def perform(app):
        with contextlib.closing(_Wire(str(app.address("db")))) as wire:
            wire.run = "cells"
            log = Client(wire, greets=False).run(function)
        if program.switches:
            return Reply(Answer.SUCCESS, text=log)
        return Reply(Answer.SUCCESS if wire.has_succeeded else Answer.ERROR)

    return Action(name, perform)
