"""Writes observations to a file, and plays them in place of the executor."""

import dataclasses
import gzip
import json
from enum import Enum
from pathlib import Path

from crosswind.applications.judgement.actions import Answer, Reply
from crosswind.applications.judgement.experiments import (
    FaultReport,
    Layout,
    Moment,
    Observation,
    Polling,
    Wait,
)
from crosswind.applications.judgement.model.waits import is_over
from crosswind.applications.results.result import Message
from crosswind.applications.stores import Change
from crosswind.harness.scripted.schedule import Trace

_TYPES = {
    kind.__name__: kind
    for kind in (
        Answer,
        Reply,
        FaultReport,
        Layout,
        Moment,
        Polling,
        Change,
        Trace,
        Message,
        tuple,
        frozenset,
    )
}


def path_of(name):
    return Path(__file__).with_name(f"{name}.json.gz")


def write(name, observations):
    entries = []
    for seen in observations:
        # No rule reads the logs, or the steps of an order.
        trace = seen.trace and Trace(left=seen.trace.left, deadlock=seen.trace.deadlock)
        fields = _fields(dataclasses.replace(seen, experiment=None, logs={}, trace=trace))
        entries.append([type(seen.experiment).__name__, fields])
    path_of(name).write_bytes(gzip.compress(json.dumps(entries, separators=(",", ":")).encode(), mtime=0))


def _fields(record):
    values = ((field, getattr(record, field.name)) for field in dataclasses.fields(record))
    return {
        field.name: _encoded(value)
        for field, value in values
        if value
        != (field.default if field.default_factory is dataclasses.MISSING else field.default_factory())
        and field.name != "experiment"
    }


def _encoded(value):
    if dataclasses.is_dataclass(value):
        return {"$": type(value).__name__, "fields": _fields(value)}
    if isinstance(value, Enum):
        return {"$": type(value).__name__, "value": value.value}
    if isinstance(value, (tuple, frozenset)):
        return {"$": type(value).__name__, "value": list(map(_encoded, value))}
    return round(value, 4) if isinstance(value, float) else value


def _decoded(value):
    if "$" not in value:
        return value
    kind = _TYPES[value["$"]]
    return kind(**value["fields"]) if "fields" in value else kind(value["value"])


class Player:
    """Stands in for the executor."""

    def __init__(self, name):
        self.left = json.loads(gzip.decompress(path_of(name).read_bytes()), object_hook=_decoded)[::-1]

    def perform(self, experiment):
        kind, fields = self.left.pop()
        assert type(experiment).__name__ == kind, (
            "the recording has another experiment here; see replays/__init__.py"
        )
        seen = Observation(experiment, **fields)
        if isinstance(experiment, Wait):
            # The times in the file are rounded.
            assert is_over(experiment, dataclasses.replace(seen, ended_s=seen.ended_s + 0.002)), (
                "it would wait longer"
            )
        return seen
