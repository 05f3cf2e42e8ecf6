"""Real runs record Raft's messages behind proxies, on hosts and in Compose."""

from contextlib import closing, suppress

import pytest

import crosswind
from crosswind._raft_messages import (
    MESSAGES_FILE,
    AppendEntries,
    End,
    Gap,
    Message,
    RequestVoteReply,
    decode_line,
)
from crosswind.clusters.container.engine import Engine
from crosswind.clusters.container.sidecar import image
from tests.systems.stores import elections


@pytest.fixture(autouse=True)
def fresh(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    elections.Base.Client.values.clear()


def check_recording(system, folder, **options):
    # Without a log, the rules about entries are vacuous, and so the run does not pass.
    with suppress(AssertionError):
        crosswind.run(system, nemesis="kill", time_limit_s=6, rate=20, seed=1, **options)
    lines = list(map(decode_line, (folder / "reports/runs/latest" / MESSAGES_FILE).read_bytes().splitlines()))
    assert isinstance(lines[-1], End)
    assert [line for line in lines if isinstance(line, Gap)] == []

    messages = [line for line in lines if isinstance(line, Message)]
    leaders = {(sent.sender, sent.body.term) for sent in messages if isinstance(sent.body, AppendEntries)}
    votes = [sent for sent in messages if isinstance(sent.body, RequestVoteReply) and sent.body.vote_granted]
    restarted = {sent.sender for sent in messages if sent.sender_boot > 1}
    assert len(leaders) > 1
    assert leaders <= {(vote.receiver, vote.body.term) for vote in votes}
    assert restarted & {node for node, _ in leaders}


@pytest.mark.slow
def test_behind_proxies(tmp_path):
    check_recording(elections.Elections, tmp_path)


@pytest.mark.long
@pytest.mark.usefixtures("hosts")
def test_on_hosts(tmp_path):
    check_recording(elections.Elections, tmp_path, network="hosts")


@pytest.mark.long
@pytest.mark.docker(images=False)
def test_in_compose(tmp_path, monkeypatch):
    with closing(Engine()) as engine:
        monkeypatch.setenv("PYTHON_IMAGE", image(engine))
    check_recording(elections.Composed, tmp_path)


@pytest.mark.slow
def test_an_unclear_mapping_ends_the_start():
    with pytest.raises(crosswind.ClusterError, match=r"no field of .* is read as vote_granted"):
        crosswind.run(elections.Unclear, nemesis="none")


@pytest.mark.smoke
def test_a_leader_without_votes_is_found():
    with pytest.raises(AssertionError, match=r"FAIL .*majority"):
        crosswind.run(elections.SelfElected, nemesis="none", time_limit_s=3)
