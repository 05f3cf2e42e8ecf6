"""Plants one bug for each scenario in a copy of the tutorial's store (examples/raft), after fixing its own bug."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

STORE = Path(__file__).parents[2] / "examples" / "raft"


class Edit(NamedTuple):
    file: str
    before: str
    after: str


class Bug(NamedTuple):
    """A bug, with the scenario that shows it.

    twin: the edits that make the bug possible, but are correct by themselves
    """

    scenario: str
    summary: str
    edits: Sequence[Edit]
    twin: Sequence[Edit] = ()


_COMMIT = "\tr.commit(min(request.LeaderCommit, index))\n"
_FIX = Edit("raft.go", _COMMIT, f"\tr.save()\n{_COMMIT}")
_SAVED_VOTE = "\tr.votedFor = request.CandidateId\n\tr.save()\n"
_OWN_VOTE = "\tr.votedFor = r.name\n"
_UP_TO_DATE = """request.LastLogTerm > r.lastTerm() ||
		request.LastLogTerm == r.lastTerm() && request.LastLogIndex >= r.lastIndex()"""
_HEARS_LEADER = "\tr.postponeElection()\n\tindex :="
_OLD_LEADER = "\tif request.Term < r.term {\n\t\treturn &pb.AppendReply{Term: r.term}, nil\n\t}\n"
_SAVE = "// save returns"
_WRITE = """func (s *State) write() {
	must(json.NewEncoder(s.file).Encode(record{s.term, s.votedFor, s.saved, s.log[s.saved:]}))
	s.saved = s.lastIndex() + 1
}

"""
_WITH_WRITE = Edit("state.go", _SAVE, _WRITE + _SAVE)
_SAVE_BEGINS = "func (s *State) save() {\n"
_SAVE_WITHIN_LOG = Edit(
    "state.go", _SAVE_BEGINS, _SAVE_BEGINS + "\ts.saved = min(s.saved, s.lastIndex()+1)\n"
)
_APPENDS_PROPOSAL = "\tentry.Term = r.term\n\tr.log = append(r.log, entry)\n"
_SAVES_PROPOSAL = f"{_APPENDS_PROPOSAL}\tr.save()\n"
_PROPOSE = "\ts.waiting[s.raft.propose(entry)] = done\n"
_LOCAL_READ = """	if entry.Method == http.MethodGet && s.raft.log[s.raft.commitIndex].Term == s.raft.term {
		defer s.raft.Unlock()
		io.WriteString(w, s.values[entry.Key])
		return
	}
"""
_ADVANCE = "\tp.nextIndex = p.matchIndex + 1\n"
_MATCHES_ALL = "\tif request.Term != r.term {\n\t\tp.matchIndex = r.lastIndex()\n\t}\n"
# Among three nodes, the leader and any one peer are a majority.
_COMMITS_FOR_ANY_PEER = """	for _, other := range r.peers {
		if index := min(other.matchIndex, r.lastIndex()); r.log[index].Term == r.term {
			r.commit(index)
		}
	}
"""
_WITHOUT_NO_OP = Edit("raft.go", "\tr.propose(&pb.Entry{})\n", "")
# With these, a reply can still come after the next election.
_PATIENT_CALLS = Edit(
    "raft.go", "context.Background(), electionTimeout)", "context.Background(), 5*time.Second)"
)
# A new leader's empty entry is not delayed, because its voter would stand for election meanwhile.
_DELAY = """	if n := len(request.Entries); n > 0 && request.Entries[n-1].Method != "" {{
		{}time.Sleep(320 * time.Millisecond)
	}}
"""
_SENDS = "request := r.nextRequest(p); request != nil {\n"
_RECEIVES = "(*pb.AppendReply, error) {\n"
_LONGER_TIMEOUT = Edit("raft.go", "= 300 * time.Millisecond", "= 500 * time.Millisecond")
# {who is slow: correct edits that delay each entry, or its acknowledgement, by more than half a scenario's moment}
SLOW_SENDERS = {
    "leader": [_LONGER_TIMEOUT, Edit("raft.go", _SENDS, _SENDS + _DELAY.format(""))],
    "follower": [_LONGER_TIMEOUT, Edit("raft.go", _RECEIVES, _RECEIVES + _DELAY.format("defer "))],
}
# Correct edits that make the nodes' timers five times as slow. The client keeps its timeout.
SLOW_TIMERS = [
    Edit("raft.go", "= 50 * time.Millisecond", "= 250 * time.Millisecond"),
    Edit("raft.go", "= 300 * time.Millisecond", "= 1500 * time.Millisecond"),
    Edit("minikv.py", "failover_s = 1", "failover_s = 5"),
]

BUGS = (
    Bug(
        "voter-restarts",
        "a vote is not saved",
        [Edit("raft.go", _SAVED_VOTE, "\tr.votedFor = request.CandidateId\n")],
    ),
    Bug(
        "voter-loses-power",
        "a vote is written, but not synced",
        [_WITH_WRITE, Edit("raft.go", _SAVED_VOTE, _SAVED_VOTE.replace("save", "write"))],
    ),
    Bug(
        "winner-restarts",
        "a candidate does not save the vote for itself",
        [Edit("raft.go", f"{_OWN_VOTE}\tr.save()\n", f'\tr.votedFor = ""\n\tr.save()\n{_OWN_VOTE}')],
        twin=[_WITHOUT_NO_OP],
    ),
    Bug(
        "voter-hears-leader",
        "AppendEntries clears the vote",
        [Edit("raft.go", _HEARS_LEADER, f'\tr.votedFor = ""\n{_HEARS_LEADER}')],
    ),
    Bug(
        "late-vote",
        "a vote of an earlier term is counted",
        [Edit("raft.go", "reply.VoteGranted && r.term == request.Term", "reply.VoteGranted")],
        twin=[_PATIENT_CALLS],
    ),
    Bug(
        "shorter-log",
        "a voter compares only the last terms",
        [Edit("raft.go", _UP_TO_DATE, "request.LastLogTerm >= r.lastTerm()")],
    ),
    Bug(
        "older-log",
        "a voter compares only the lengths",
        [Edit("raft.go", _UP_TO_DATE, "request.LastLogIndex >= r.lastIndex()")],
    ),
    Bug(
        "figure-eight",
        "an entry of an earlier term is committed by counting",
        [Edit("raft.go", " && r.log[p.matchIndex].Term == r.term", "")],
        twin=[_WITHOUT_NO_OP],
    ),
    Bug(
        "old-match",
        "a new leader keeps the matchIndex of its earlier term",
        [Edit("raft.go", "\t\tp.matchIndex = 0\n", "")],
        twin=[_WITHOUT_NO_OP, Edit("raft.go", _ADVANCE, _ADVANCE + _COMMITS_FOR_ANY_PEER)],
    ),
    Bug(
        "follower-loses-power",
        "a follower acknowledges before its sync",
        [_WITH_WRITE, Edit("raft.go", _FIX.after, f"\tr.write()\n\tgo r.file.Sync()\n{_COMMIT}")],
    ),
    Bug(
        "leader-loses-power",
        "a leader counts itself before its sync",
        [
            _WITH_WRITE,
            Edit("raft.go", _SAVES_PROPOSAL, f"{_APPENDS_PROPOSAL}\tr.write()\n\tgo r.file.Sync()\n"),
        ],
    ),
    Bug(
        "late-append",
        "a follower truncates its log after every request's entries",
        [Edit("raft.go", _FIX.after, f"\tr.truncate(index + 1)\n{_FIX.after}")],
    ),
    Bug("deposed-append", "a follower obeys a leader of an earlier term", [Edit("raft.go", _OLD_LEADER, "")]),
    Bug(
        "leads-again",
        "a reply of an earlier term counts for all entries",
        [
            Edit("raft.go", "if r.term != request.Term {", "if !r.isLeader {"),
            Edit("raft.go", _ADVANCE, _MATCHES_ALL + _ADVANCE),
        ],
        twin=[_PATIENT_CALLS],
    ),
    Bug(
        "repaired-restarts",
        "a log is truncated only in memory",
        [Edit("state.go", "\ts.saved = min(s.saved, from)\n", ""), _SAVE_WITHIN_LOG],
    ),
    Bug(
        "deposed-read",
        "a leader reads without a majority",
        [Edit("main.go", _PROPOSE, _LOCAL_READ + _PROPOSE)],
    ),
    Bug(
        "replaced-entry",
        "a leader answers for any entry at its client's index",
        [Edit("main.go", "applied.term != entry.Term", "false")],
    ),
)


def build(folder: Path, edits: Sequence[Edit]) -> Path:
    """Build the fixed store with these edits in a new folder, and return the file of its class."""
    shutil.copytree(STORE, folder, ignore=shutil.ignore_patterns("reports", "minikv", "__pycache__"))
    for edit in (_FIX, *edits):
        source = (folder / edit.file).read_text()
        if edit.before not in source:
            raise ValueError(
                f"{edit.file} no longer has {edit.before!r}; update benchmarks/scenarios/bugs.py"
            )
        (folder / edit.file).write_text(source.replace(edit.before, edit.after))
    # Without its folder's path, the compiler can use its cache for each copy.
    subprocess.run(["go", "build", "-trimpath"], cwd=folder, check=True)
    return folder / "minikv.py"
