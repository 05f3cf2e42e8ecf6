"""Bugs of liveness in the tutorial's store (examples/raft). Ten are adapted from public reports."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from benchmarks.scenarios.bugs import Edit


class LivenessBug(NamedTuple):
    """A bug that keeps Raft safe, but stops its progress.

    report: the public thread that describes the mechanism
    function: the faulty Go function
    twin: the edits that make the bug possible, but are correct by themselves
    """

    name: str
    summary: str
    report: str
    function: str
    edits: Sequence[Edit]
    twin: Sequence[Edit] = ()


def _after(anchor: str, code: str, file: str = "raft.go") -> Edit:
    return Edit(file, anchor, anchor + code)


def _before(anchor: str, code: str, file: str = "raft.go") -> Edit:
    return Edit(file, anchor, code + anchor)


def _refuse_if(condition: str) -> Edit:
    code = f"""	if {condition} {{
		s.raft.Unlock()
		http.Error(w, "try again later", http.StatusServiceUnavailable)
		return
	}}
"""
    return _before("\ts.waiting[s.raft.propose(entry)] = done\n", code, "main.go")


_CONSTANTS = "\tmaxBatch        = 256\n"
_PEER_FIELDS = "\tmatchIndex int64\n"
_RAFT_FIELDS = "\telectionDue time.Time\n"
_FUNCTIONS = "func (r *Raft) becomeLeader() {\n"
_RESETS_PEER = "\t\tp.matchIndex = 0\n"
_STEPS_DOWN = "\t\tr.isLeader = false\n"
_BUILDS_REQUEST = "\treturn &pb.AppendRequest{\n"
_HEARS_LEADER = "\tr.postponeElection()\n\tindex :="
_ADVANCE = "\tp.nextIndex = p.matchIndex + 1\n"
_OLD_LEADER = "\tif request.Term < r.term {\n\t\treturn &pb.AppendReply{Term: r.term}, nil\n"
_RELEASES = "\t\t\tr.release(p, request)\n"
_RESERVES = """	end := p.nextIndex
	if p.inFlight < maxInFlight && end <= r.lastIndex() {
		end = min(r.lastIndex()+1, end+maxBatch)
		p.inFlight++
	}
"""
_RELEASE = """func (r *Raft) release(p *peer, request *pb.AppendRequest) {
	r.Lock()
	defer r.Unlock()
	if request.Term == r.term && len(request.Entries) > 0 {
		p.inFlight--
	}
}

"""
_KEEPS_LEADER = """	if r.isLeader || time.Since(r.leaderSeen) < electionTimeout {
		return &pb.VoteReply{Term: r.term}, nil
	}
"""
_SIZES = """func payloadSize(entry *pb.Entry) int { return len(entry.Key) + len(entry.Value) }
func entrySize(entry *pb.Entry) int   { return 16 + payloadSize(entry) }

"""
_SHRINKS_PENDING = """		if entry := r.log[r.commitIndex]; r.isLeader && entry.Term == r.term {
			r.pendingSize -= entrySize(entry)
		}
"""
_HAS_QUOTA = """func (r *Raft) hasQuota() bool {
	for _, p := range r.peers {
		if time.Since(p.lastActive) < electionTimeout && r.lastIndex()-p.matchIndex > maxLag {
			return false
		}
	}
	return true
}

"""
_DRAIN = """// drain holds new proposals back until the leader's log is committed.
func (r *Raft) drain() {
	r.Lock()
	defer r.Unlock()
	if !r.isLeader || r.isDraining || r.commitIndex == r.lastIndex() {
		return
	}
	drained := make(chan struct{})
	r.isDraining, r.drained = true, drained
	r.Unlock()
	<-drained
	r.Lock()
	r.isDraining = false
}

func (r *Raft) endDrain() {
	if r.drained != nil {
		close(r.drained)
		r.drained = nil
	}
}

"""
_ENDS_DRAIN = "\t\tif r.commitIndex == r.lastIndex() {\n\t\t\tr.endDrain()\n\t\t}\n"
_DRAWS_ONCE = """	if r.timeout == 0 {
		r.timeout = electionTimeout + rand.N(electionTimeout)
	}
	r.electionDue = time.Now().Add(r.timeout)
"""
_SKIPS_REQUEST = "\tif p.matchIndex == r.lastIndex() && p.committed == r.commitIndex {\n\t\treturn nil\n\t}\n"

_CALL_UNDER_LOCK = """func (r *Raft) call(p *peer, request *pb.AppendRequest) (*pb.AppendReply, error) {
	r.Lock()
	defer r.Unlock()
	return p.client.AppendEntries(context.Background(), request)
}

"""
# These two stall at any outage, so a test of plain faults meets them before a test of liveness does.
COMMITS_WITH_ALL = [Edit("raft.go", "r.isMajority(replicas)", "replicas > len(r.peers)")]
CALLS_UNDER_LOCK = [
    Edit("raft.go", "p.client.AppendEntries(ctx, request)", "r.call(p, request)"),
    Edit(
        "raft.go",
        "\t\t\tctx, cancel := context.WithTimeout(context.Background(), electionTimeout)\n\t\t\tif",
        "\t\t\tif",
    ),
    Edit("raft.go", "\t\t\tcancel()\n", ""),
    _before(_FUNCTIONS, _CALL_UNDER_LOCK),
]

LIVENESS_BUGS: tuple[LivenessBug, ...] = (
    # Promise 2: kill a follower for two seconds during writes, and restart it under the same leader.
    LivenessBug(
        "leaked-window",
        "a failed call keeps its slot in the window, so a follower that returns gets only heartbeats",
        "matrixarkai/TemporalStore#114",
        "replicate",
        [
            Edit("raft.go", _RELEASES, ""),
            _after("\t\t\t\tr.handleReply(p, request, reply)\n", "\t" + _RELEASES),
        ],
        twin=[
            _after(_CONSTANTS, "\tmaxInFlight     = 32\n"),
            _after(_PEER_FIELDS, "\tinFlight   int\n"),
            _after(_RESETS_PEER, "\t\tp.inFlight = 0\n"),
            Edit("raft.go", "min(r.lastIndex()+1, p.nextIndex+maxBatch)", "end"),
            _before(_BUILDS_REQUEST, _RESERVES),
            _before(_FUNCTIONS, _RELEASE),
            _after("\t\t\tcancel()\n", _RELEASES),
        ],
    ),
    # Promises 1 and 2: a follower misses well over 300 entries, and returns as the leader is killed.
    LivenessBug(
        "slow-retreat",
        "a leader steps back by one entry for each heartbeat",
        "allengeorge/libraft#13",
        "handleReply",
        [Edit("raft.go", "p.nextIndex-maxBatch/2", "p.nextIndex-1")],
    ),
    # Promise 1: a follower is down for about 50 s during writes, and returns as the other one is killed.
    LivenessBug(
        "long-backoff",
        "the delay between attempts to reconnect grows to two minutes",
        "cockroachdb/cockroach#10652",
        "dial",
        [
            Edit(
                "main.go",
                "backoff.Config{BaseDelay: heartbeat, MaxDelay: heartbeat, Multiplier: 1}",
                "backoff.DefaultConfig",
            ),
            Edit("main.go", "retrySoon", "retry"),
        ],
    ),
    # Promises 2 and 3: cut a follower off until it stands for election, and heal.
    LivenessBug(
        "stranded-term",
        "a node does not tell an older leader its term, while the others ignore its requests for votes",
        "etcd-io/etcd#5468",
        "AppendEntries",
        [
            Edit(
                "raft.go",
                _OLD_LEADER,
                _OLD_LEADER.replace("&pb.AppendReply{Term: r.term}, nil", 'nil, errors.New("old term")'),
            ),
            _after('\t"context"\n', '\t"errors"\n'),
        ],
        twin=[
            _after(_RAFT_FIELDS, "\tleaderSeen  time.Time\n"),
            _before(_HEARS_LEADER, "\tr.leaderSeen = time.Now()\n"),
            _before("\tr.observe(request.Term)\n\tmayVote", _KEEPS_LEADER),
        ],
    ),
    # Promise 1: 2,048 requests in one term.
    LivenessBug(
        "leaked-budget",
        "a commit frees fewer bytes than its proposal took, until the leader refuses every request",
        "cockroachdb/cockroach#31689",
        "commit",
        [Edit("raft.go", "-= entrySize(entry)", "-= payloadSize(entry)")],
        twin=[
            _after(_CONSTANTS, "\tmaxPendingSize  = 32 << 10\n"),
            _after(_RAFT_FIELDS, "\tpendingSize int\n"),
            _before(_FUNCTIONS, _SIZES),
            _after("\tr.isLeader = true\n", "\tr.pendingSize = 0\n"),
            _after("\tentry.Term = r.term\n", "\tr.pendingSize += entrySize(entry)\n"),
            _after("\t\tr.commitIndex++\n", _SHRINKS_PENDING),
            _refuse_if("s.raft.pendingSize >= maxPendingSize"),
        ],
    ),
    # All promises: a follower misses 2,500 entries, and returns as the leader is killed, with few clients.
    LivenessBug(
        "impatient-laggard",
        "a mismatch does not postpone the election, so a follower deposes each leader that searches its log",
        "redpanda-data/redpanda#30817",
        "AppendEntries",
        [
            Edit("raft.go", _HEARS_LEADER, "\tindex :="),
            _before("\tfor _, entry := range request.Entries {\n", "\tr.postponeElection()\n"),
        ],
    ),
    # Promise 1: the leader is killed, and the survivor with the shorter log has the shorter timeout.
    LivenessBug(
        "starved-candidate",
        "a refused candidate restarts the voter's timer, whose length is drawn only once",
        "dotnet/dotNext#89",
        "RequestVote",
        [
            _after(_RAFT_FIELDS, "\ttimeout     time.Duration\n"),
            Edit(
                "raft.go",
                "\tr.electionDue = time.Now().Add(electionTimeout + rand.N(electionTimeout))\n",
                _DRAWS_ONCE,
            ),
            Edit("raft.go", "\tr.postponeElection()\n\treturn &pb.VoteReply", "\treturn &pb.VoteReply"),
            _before("\tmayVote :=", "\tr.postponeElection()\n"),
        ],
    ),
    # Promise 3: no requests for some seconds.
    LivenessBug(
        "silent-when-idle",
        "a leader sends nothing to a follower that knows everything",
        "Factual/skuld#95",
        "nextRequest",
        [
            _after(_PEER_FIELDS, "\tcommitted  int64\n"),
            _after(_ADVANCE, "\tp.committed = min(request.LeaderCommit, p.matchIndex)\n"),
            _before(_BUILDS_REQUEST, _SKIPS_REQUEST),
        ],
    ),
    # Promise 1: a follower stays down for 1,024 requests.
    LivenessBug(
        "minority-holds-quota",
        "flow control waits for a follower that makes no progress",
        "cockroachdb/cockroach#113054",
        "hasQuota",
        [Edit("raft.go", "time.Since(p.lastActive) < electionTimeout", "!p.lastActive.IsZero()")],
        twin=[
            _after(_CONSTANTS, "\tmaxLag          = 4 * maxBatch\n"),
            _after(_PEER_FIELDS, "\tlastActive time.Time\n"),
            _after(
                _ADVANCE, "\tif r.lastIndex()-p.matchIndex <= maxLag {\n\t\tp.lastActive = time.Now()\n\t}\n"
            ),
            _before(_FUNCTIONS, _HAS_QUOTA),
            _refuse_if("!s.raft.hasQuota()"),
        ],
    ),
    # Promise 1: a client times out at a cut-off leader, which is deposed and leads again without a restart.
    LivenessBug(
        "orphaned-waiter",
        "stepping down does not wake the goroutine that holds proposals back, so a later term takes none",
        "hashicorp/raft#696",
        "observe",
        [Edit("raft.go", _STEPS_DOWN + "\t\tr.endDrain()\n", _STEPS_DOWN + "\t\tr.drained = nil\n")],
        twin=[
            _after(_RAFT_FIELDS, "\tisDraining  bool\n\tdrained     chan struct{}\n"),
            _before(_FUNCTIONS, _DRAIN),
            _after(_STEPS_DOWN, "\t\tr.endDrain()\n"),
            _after("\t\tr.commit(p.matchIndex)\n", _ENDS_DRAIN),
            _after("\tcase <-request.Context().Done():\n", "\t\tgo s.raft.drain()\n", "main.go"),
            _refuse_if("s.raft.isDraining"),
        ],
    ),
)
