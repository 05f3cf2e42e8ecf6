"""What the terminal and the report show of a node that has exited by itself."""

from crosswind.checkers.history import History
from crosswind.checkers.runs.exits import exits
from crosswind.clusters.machine.host import last_line
from crosswind.reports.page.html import render
from crosswind.reports.stored.record import load
from crosswind.reports.terminal.text import failure
from tests.reports.synthetic import at, build

LONG_ERROR = (
    "panic: " + "".join(f"cannot finish step {step} of the start: " for step in range(15)) + "bad checksum"
)


def test_the_reason_at_the_end_of_a_long_error_is_shown(tmp_path):
    node_exit = {"node": "cp-aws-1", "code": 2, "time_ns": at(1), "why": last_line([LONG_ERROR.encode()])}
    directory = build(tmp_path, how_many=20)
    directory.write_results([exits(History([], facts={"exits": [node_exit], "starts": {"cp-aws-1": 1}}))])

    assert LONG_ERROR in " ".join(failure(directory.path).split())
    headline = render(load(directory.path)).partition("<h1>")[2].partition("</h1>")[0]
    assert "bad checksum" in headline
