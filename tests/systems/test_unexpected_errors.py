"""An exception that the class does not list is an unknown outcome during a fault, and otherwise ends the run."""

import asyncio
from pathlib import Path

import pytest

from crosswind.checkers.verdict import Validity
from crosswind.clusters.user.clients.client import UserClient
from crosswind.clusters.user.clients.routes import ClientRoutes
from crosswind.clusters.user.clients.unexpected import UnexpectedErrors
from crosswind.clusters.user.options import Options
from crosswind.harness.clients.recorder import Recorder
from crosswind.reports.terminal.text import failure
from crosswind.system.interface import Compacted, Fail, Node
from tests.systems.shaped_store import Sound
from tests.systems.test_shaped_store import run

NODES = {"a": Node("a", Path(), {}, {})}


@pytest.mark.parametrize(
    ("error", "method", "has_fault", "outcome"),
    [
        (ValueError("x"), "write", True, ConnectionError),
        (AttributeError("x"), "write", True, ConnectionError),
        (ValueError("x"), "__init__", True, Fail),
        (ValueError("x"), "write", False, ValueError),
        (ValueError("x"), "__init__", False, ValueError),
        (AssertionError("x"), "write", True, AssertionError),
        (NameError("x"), "write", True, NameError),
        (Compacted(3), "write", True, Compacted),
        (BrokenPipeError("x"), "write", True, BrokenPipeError),
    ],
)
def test_only_a_fault_explains_an_unexpected_error(error, method, has_fault, outcome):
    def throw(*_):
        raise error

    driver = type("Client", (), {"__init__": lambda *_: None, method: throw})
    client = UserClient(
        driver, NODES, first="a", turn=str, options=Options.of(Sound), routes=ClientRoutes(NODES)
    )
    errors = UnexpectedErrors(lambda: has_fault)
    client.report_errors_to(errors)
    with pytest.raises(outcome) as raised:
        asyncio.run(client.write("k", 1))
    counted_methods = [entry["method"] for entry in errors.counts.values()]
    assert counted_methods == ([] if raised.value is error else [method])


def test_a_fault_explains_errors_only_for_a_while_after_its_heal():
    now_s = 0
    recorder = Recorder(lambda: now_s * 10**9)
    assert not recorder.had_fault_within(15)
    recorder.nemesis("invoke", "kill", {"action": "inject"})
    now_s = 100
    assert recorder.had_fault_within(15)
    recorder.nemesis("info", "kill", {"action": "heal"})
    now_s = 115
    assert recorder.had_fault_within(15)
    now_s = 116
    assert not recorder.had_fault_within(15)


def test_no_error_is_tolerated_once_the_system_has_recovered():
    errors = UnexpectedErrors(lambda: True)
    errors.stop_tolerating()
    assert not errors.tolerates(ValueError())


class OddDriver(Sound):
    """Is correct, but its driver raises ValueError when it loses its connection."""

    class Client(Sound.Client):
        def ask(self, *request):
            try:
                return super().ask(*request)
            except OSError:
                raise ValueError("no member to ask") from None


class Forgetful(OddDriver):
    """Loses its log at each start."""

    def start(self, node, nodes):
        (node.directory / "log").unlink(missing_ok=True)
        return super().start(node, nodes)


@pytest.mark.slow
@pytest.mark.parametrize(("store", "validity"), [(OddDriver, Validity.YES), (Forgetful, Validity.NO)])
def test_unexpected_errors_are_counted_and_excuse_no_loss(store, validity, tmp_path):
    saved = run(store, "append", tmp_path, [1])
    assert saved.validity is validity, failure(saved.path)
    outcomes = [op.type for op in saved.history.ops if op.error == "unexpected ValueError: no member to ask"]
    assert set(outcomes) == {"info"}
    warnings = [warning for verdict in saved.verdicts for warning in verdict.warnings]
    assert any(f"ValueError ended {len(outcomes)} operation" in warning for warning in warnings)
