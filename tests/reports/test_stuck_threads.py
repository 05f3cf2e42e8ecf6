"""Which nodes are asked for their threads, and what a report shows of these."""

import msgspec
import pytest

from crosswind._raft_messages import AppendEntries, AppendEntriesReply, End, Message, Setup, encode_line
from crosswind._threads import THREADS_FILE, Frame, Thread, ThreadDump
from crosswind.checkers.verdict import Anomaly, conclude
from crosswind.clusters.proxies.stacks.user_code import with_user_code
from crosswind.harness.stuck_nodes import stuck_nodes
from crosswind.reports.page.html import render
from crosswind.reports.stored.record import RunDirectory, load
from crosswind.reports.terminal.text import failure

S = 10**9
FACTS = {"system": "store.py", "nodes": ["a", "b", "c"], "phases": {"start": 0, "end": 10 * S}}


def record(folder, c_answers_until_s):
    lines = []
    for second in range(1, 10):
        for follower in "bc":
            lines.append(Message("a", follower, second * S, AppendEntries(1, 0, 0, 0)))
            if follower == "b" or second <= c_answers_until_s:
                lines.append(Message(follower, "a", second * S + 1, AppendEntriesReply(1, success=True)))
    lines += [Setup(("a", "b", "c")), End(9 * S + 2)]
    (folder / "raft.jsonl").write_bytes(b"".join(map(encode_line, lines)))


@pytest.mark.parametrize(
    ("c_answers_until_s", "facts", "expected"),
    [
        (9, {}, ""),
        (8, {}, ""),
        (4, {}, "c"),
        (0, {}, "c"),
        (9, {"recovered": False}, "abc"),
        (9, {"stalled": True}, "abc"),
        (9, {"workloads": {"set": {"roll_call": {"stuck": {"b": {}}}}}}, "b"),
    ],
)
def test_which_nodes_are_asked(tmp_path, c_answers_until_s, facts, expected):
    record(tmp_path, c_answers_until_s)
    assert stuck_nodes(FACTS | facts, tmp_path) == list(expected)


def test_a_system_without_raft_is_left_alone(tmp_path):
    assert stuck_nodes(FACTS | {"recovered": False}, tmp_path) == []


def store(path, dump):
    directory = RunDirectory(path)
    directory.write_run({"plan": {"system": "store.py"}, "facts": FACTS, "status": "done"})
    (path / "nodes/b").mkdir(parents=True)
    (path / "nodes/b" / THREADS_FILE).write_bytes(msgspec.json.encode(dump))
    suspect = {"event": "suspect", "node": "b", "time_ns": S}
    anomaly = Anomaly("no-recovery", "b is silent", (), (suspect,), S)
    directory.write_results([conclude("progress", "", anomalies=[anomaly])])


def thread_at(line, code=""):
    frame = Frame("/src/raft.go", line, "main.serve", is_users=True, code=code)
    return Thread("goroutine", (Frame("GOROOT/sync/mutex.go", 1, "sync.(*Mutex).Lock"), frame))


def test_the_rare_stack_comes_first_and_none_is_left_out(tmp_path):
    store(tmp_path, ThreadDump([thread_at(line) for line in [*range(10, 20)] * 5 + [99]]))
    text = failure(tmp_path)
    assert "run:\n  1 × in sync.(*Mutex).Lock\n        raft.go:99 serve\n  5 × " in text
    assert "5 × raft.go:19 serve" in text
    assert "mutex.go" not in text
    assert "nodes/b/threads.txt" in text


def test_a_secret_in_a_line_of_code_is_hidden(tmp_path, monkeypatch):
    secret = "hunter2-" * 10
    monkeypatch.setenv("STORE_PASSWORD", secret)
    store(tmp_path, ThreadDump([thread_at(1, f'login("{secret}")')]))
    for text in (failure(tmp_path), render(load(tmp_path))):
        assert "login(" in text
        assert "hunter2" not in text


def test_a_damaged_dump_is_named(tmp_path):
    store(tmp_path, ["no dump"])
    assert "threads.json cannot be read" in failure(tmp_path)


def test_an_undecided_run_shows_the_threads_that_it_saved(tmp_path):
    store(tmp_path, ThreadDump([thread_at(7)]))
    RunDirectory(tmp_path).write_results([conclude("coverage", "", unknown=["reads were not answered"])])
    assert "raft.go:7 serve" in failure(tmp_path)


def test_a_compiled_library_is_not_the_users_code(tmp_path):
    frames = (Frame("/app/src/grpc/server.pyx.pxi", 0, "serve"), Frame("/app/node.py", 3, "main"))
    (thread,) = with_user_code([Thread("main", frames)], tmp_path)
    assert [frame.is_users for frame in thread.frames] == [False, True]
