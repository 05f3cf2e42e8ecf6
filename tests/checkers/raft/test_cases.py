"""The cases in cases/: each thing that a correct Raft may do, beside the nearest thing that only a broken one does.

transcripts.py explains the notation. Below its `----`, a case has the first alarm for the broken twin. Rewrite these
with `pytest -n 0 tests/checkers/raft/test_cases.py --rewrite-plays`, and review each line that changes.
"""

from pathlib import Path

import pytest

from crosswind.reports.raft.lessons import LESSONS
from tests.checkers.raft.transcripts import Story
from tests.checkers.raft.wiretap import first_alarm
from tests.clusters.wire.dialects import Dialect
from tests.clusters.wire.transports import Grpc, Gzip, Hashicorp, Http, Lines, NetRpc

CASES = [
    pytest.param(path, case, id=case.partition("\n")[0].strip("# ."))
    for path in sorted(Path(__file__).with_name("cases").glob("*.txt"))
    for case in path.read_text(encoding="utf-8").strip().split("\n\n")
]


def undo_negation(call, fields):
    if "reject" not in fields:
        return fields
    return fields | {"success": not fields["reject"]}


# {name: (the dialect, what its class must declare)}
DIALECTS = {
    "paper": (Dialect(), {}),
    "renamed": (
        Dialect("pascal", {"term": "epoch", "entries": "suffix"}, nesting="header"),
        {"fields": {"Epoch": "term", "Suffix": "entries"}},
    ),
    "negated": (
        Dialect("camel", nesting="positions", outcome=("reject", False, True)),
        {"translate": undo_negation},
    ),
}
READERS = {
    f"{transport.__name__}-{name}": (transport(dialect), arguments)
    for transport in (Http, Gzip, Lines, Grpc, NetRpc)
    for name, (dialect, arguments) in DIALECTS.items()
} | {"Hashicorp": (Hashicorp(Dialect("pascal")), {})}


def outcome(transcript, reader, *, broken):
    transport, arguments = READERS[reader]
    story = Story(transcript, transport, broken=broken, operation=transport.dialect.operation, **arguments)
    verdicts = story.verdicts().values()
    if alarm := first_alarm(verdicts):
        return f"{alarm.kind}: {alarm.message}"
    # A twin must not escape its alarm because its messages were not understood.
    undecided = [verdict.summary for verdict in verdicts if verdict.valid == "unknown"]
    return undecided[0] if undecided and "bad bytes" not in transcript else "no alarm"


@pytest.mark.parametrize(("path", "case"), CASES)
def test_only_the_broken_twin_is_blamed(path, case, request):
    transcript, expected = case.split("\n----\n")
    alarm = outcome(transcript, "Http-paper", broken=True)
    if request.config.getoption("--rewrite-plays"):
        text = path.read_text(encoding="utf-8")
        path.write_text(text.replace(case, f"{transcript}\n----\n{alarm}"), encoding="utf-8")
        expected = alarm
    assert alarm.partition(":")[0] in LESSONS
    assert alarm == expected
    assert outcome(transcript, "Http-paper", broken=False) == "no alarm"


@pytest.mark.slow
@pytest.mark.parametrize(("path", "case"), CASES)
def test_each_dialect_and_transport_gives_the_same_verdict(path, case):
    transcript, expected = case.split("\n----\n")
    for reader in READERS:
        assert outcome(transcript, reader, broken=True) == expected, reader
        assert outcome(transcript, reader, broken=False) == "no alarm", reader
