"""The times of a user's Raft are read from its messages, and shown beside their limits."""

from crosswind._raft_messages import AppendEntries, AppendEntriesReply, End, Entry, Gap, Message, Setup
from crosswind.checkers.history import History
from crosswind.checkers.raft.messages.recording import Recording
from crosswind.checkers.raft.times import _holds, times
from crosswind.reports.terminal.times import how_long
from tests.checkers.build import MS, append, fault, ops


def replicate(leader, term, index, sent_ms, **acks_ms):
    """Send the entry that appends `index` to each named follower, which acknowledges it at its time."""
    entry = Entry(term, str(index), operation=("append", "k", str(index)))
    for follower, ack_ms in acks_ms.items():
        yield Message(
            leader, follower, sent_ms * MS, AppendEntries(term, index - 1, 1, 0, (entry,)), call=index
        )
        yield Message(follower, leader, ack_ms * MS, AppendEntriesReply(term, True), call=index)


def times_in(lines, *writes, faults=(), tells_operations=True):
    setup = Setup(("a", "b", "c"), tells_operations=tells_operations)
    recording = Recording(lambda: [setup, *lines, End(30_000 * MS)])
    return times(History(ops=ops(*writes, faults=faults), facts={"started_ns": 100 * MS}), recording)


FIRST = list(replicate("a", 1, 1, 500, b=530, c=580))
FIRST_WRITE = append(1, "k", 1, 490, 560)


def test_the_first_leader_is_timed_from_the_start_of_the_nodes():
    assert times_in(FIRST)["first_leader_ms"] == 400


def test_a_write_is_timed_from_its_request_to_the_last_follower():
    lines = [*FIRST, *replicate("a", 1, 2, 540, b=600, c=700)]
    assert times_in(lines, FIRST_WRITE)["replications_ms"] == [90]


def test_without_operations_the_time_is_an_upper_bound():
    lines = [*FIRST, *replicate("a", 1, 2, 540, b=600, c=700)]
    measured = times_in(lines, FIRST_WRITE, tells_operations=False)
    assert "210 ms; upper bounds" in how_long([measured], 200)[-1]


def test_a_write_that_never_reaches_a_follower_is_over_the_limit():
    measured = times_in(list(replicate("a", 1, 1, 500, b=530)), FIRST_WRITE)
    assert "1 OVER THE LIMIT" in how_long([measured], 200)[-1]


def test_a_write_under_a_fault_is_counted_but_not_timed():
    measured = times_in(FIRST, FIRST_WRITE, faults=fault(0, "pause", ["c"], 400, 570))
    assert how_long([measured], 200)[-1].endswith("none; not timed: 1 around faults")


def test_a_slow_failover_is_over_the_limit():
    lines = [*FIRST, *replicate("b", 2, 2, 20_580, c=20_600)]
    measured = times_in(lines, faults=fault(0, "kill", ["a"], 600, 20_000))
    assert how_long([measured], 200)[-2].endswith("20 s; 1 OVER THE LIMIT")


def test_a_failover_without_a_majority_is_counted_but_not_timed():
    lines = [*FIRST, *replicate("b", 2, 2, 20_580, c=20_600)]
    measured = times_in(lines, faults=fault(0, "kill", ["a", "b"], 600, 20_000))
    assert "none; not timed: 1 " in how_long([measured], 200)[-2]


def test_a_failover_is_timed_if_its_two_kills_never_overlap():
    lines = [*FIRST, *replicate("b", 2, 2, 20_580, c=20_600)]
    kills = [*fault(0, "kill", ["a"], 600, 6_000), *fault(1, "kill", ["b"], 12_000, 18_000)]
    assert how_long([times_in(lines, faults=kills)], 200)[-2].endswith("1 OVER THE LIMIT")


def test_an_incomplete_recording_has_no_times():
    assert times_in([*FIRST, Gap(0, "TLS")]) is None


def test_a_cas_is_found_in_its_entry():
    assert _holds(("cas", "k", 1, 2), ["k", [1, 2]])
    assert not _holds(("cas", "k", 1, 3), ["k", [1, 2]])
