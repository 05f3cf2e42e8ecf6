"""Checks of one simulated node: its reads, its votes, its step-downs and its elections."""

from __future__ import annotations

from collections.abc import Callable

from crosswind.clusters.orchestrator.simulation.knobs import MS
from crosswind.clusters.orchestrator.simulation.watching import Watched, Watching
from crosswind.system.orchestrator.control_plane.replica import ReadDone, ReadOutcome
from crosswind.system.orchestrator.control_plane.state_machine import StateMachine
from crosswind.system.orchestrator.raft.messages import (
    AppendEntries,
    AppendEntriesReply,
    Message,
    RequestVote,
)
from crosswind.system.orchestrator.raft.node import RaftNode
from crosswind.system.orchestrator.raft.roles import Ballot, State

# An isolated leader must step down within two checks of the quorum, plus this time.
ALONE_SLACK_NS = 250 * MS


class Probes:
    """Checks one node's reads, votes and elections.

    The checks send their own reads in two situations: right after an election, and while the node still acts as leader
    although another node has been elected. Each read causes a round of heartbeats, so enabling these checks changes
    the steps of a run.

    election_ms: the range of the node's election timeouts
    has_read:    a callback that checks the result of a read (Checks.has_read)
    """

    def __init__(
        self,
        node: Watched,
        watching: Watching,
        election_ms: tuple[int, int],
        has_read: Callable[[int, int, int], None],
    ) -> None:
        self._has_read = has_read
        self._node = node
        self._watching = watching
        self._quorum = len(node.nodes) // 2 + 1
        self._election_min_ns, self._election_max_ns = (ms * MS for ms in election_ms)
        # A leader checks its quorum once per election timeout, so it may need two of them to notice its isolation.
        self._max_isolated_ns = int(2.1 * self._election_max_ns) + ALONE_SLACK_NS

        # {peer: when its last message arrived}
        self._heard_ns: dict[str, int] = {}
        # The (boot, term) in which the node led when its timer last fired; None if it did not lead then.
        self._last_tenure: tuple[int, int] | None = None
        # {follower: when it last replied to entries of the node's current term}
        self._answered_ns: dict[str, int] = {}
        self._resumed_ns = 0
        self._has_reported_isolation = False

        # {(candidate, term): whether its log was ever up to date when it asked}, and when it first asked.
        self._was_up_to_date: dict[tuple[str, int], bool] = {}
        self._first_request_ns: dict[tuple[str, int], int] = {}
        # {(candidate, term, boot): the last (term, index) of the candidate's log; None if no vote is due}
        self._owed_votes: dict[tuple[str, int, int], tuple[int, int] | None] = {}
        # When the node last heard from a leader or granted a vote, on its own clock.
        self._election_reset_ns: int | None = None
        self._ballot: Ballot | None = None

    def heard(self, src: str, message: Message) -> None:
        """Note a message before the node handles it."""
        self._heard_ns[src] = self._node.loop.now_ns
        if self._node.replica is None:
            return
        core = self._node.replica.node
        if isinstance(message, AppendEntries):
            if message.term >= core.current_term:
                self._election_reset_ns = self._node.local_ns()
        elif isinstance(message, AppendEntriesReply):
            if message.term == core.current_term:
                self._answered_ns[src] = self._node.loop.now_ns
        elif isinstance(message, RequestVote) and not message.pre_vote:
            self._note_vote_request(core, src, message)

    def _note_vote_request(self, core: RaftNode, candidate: str, request: RequestVote) -> None:
        """Record whether the node may grant this vote, and whether it must."""
        self._watching.asks_for_votes(request.term, candidate)
        election = candidate, request.term
        candidate_log_end = request.last_log_term, request.last_log_index
        is_up_to_date = candidate_log_end >= (core.log.last_term, core.log.last_index)
        # A candidate may ask several times. A vote is allowed if its log was up to date at any of these requests.
        self._was_up_to_date[election] = self._was_up_to_date.get(election, False) or is_up_to_date
        self._first_request_ns.setdefault(election, self._node.local_ns())

        # The node owes this candidate its vote only if it had to grant each of the candidate's requests in this term.
        # Once it was allowed to refuse a request, the entry is None for good, because `setdefault` does not replace it.
        vote_key = candidate, request.term, self._node.boot
        is_free_to_vote = request.term > core.current_term or core.voted_for in (None, candidate)
        if request.term >= core.current_term and is_up_to_date and is_free_to_vote:
            self._owed_votes.setdefault(vote_key, candidate_log_end)
        else:
            self._owed_votes[vote_key] = None

    def acknowledges(self, term: int, index: int) -> None:
        """Check an acknowledgement of entries up to this index when it leaves the node."""
        node = self._node
        assert node.replica is not None
        core = node.replica.node
        # An entry that was acknowledged in an earlier term may have been replaced since.
        entry_term = core.log.term_at(index) if core.current_term == term else None
        self._watching.sends_match(node.name, node.loop.now_ns, term, index, entry_term)

    def votes(self, term: int, candidate: str) -> None:
        """Check a granted vote when it leaves the node."""
        now_ns = self._node.loop.now_ns
        name = self._node.name
        self._watching.sends_vote(name, now_ns, term, candidate)
        if not self._was_up_to_date.get((candidate, term), False):
            message = f"voted for {candidate} in term {term}, whose log is less up to date (Raft, 5.4.1)"
            self._watching.object("vote-for-less", message, now_ns, name)
        requested_ns = self._first_request_ns.get((candidate, term), 0)
        self._election_reset_ns = max(self._election_reset_ns or 0, requested_ns)

    def refuses(self, term: int, candidate: str) -> None:
        """Check that the node has a valid reason to refuse a vote.

        The refusal may answer an older request than the last one, so it is not wrong by itself. It is a violation if
        the node owes this candidate its vote, has voted for nobody, and its log is still not ahead of the candidate's.
        """
        core = self._node.replica.node if self._node.replica is not None else None
        candidate_log_end = self._owed_votes.get((candidate, term, self._node.boot))
        # A log end of None means that no vote is owed. In a later term, the old election no longer matters.
        if core is None or candidate_log_end is None or core.current_term != term:
            return
        if core.voted_for is None and candidate_log_end >= (core.log.last_term, core.log.last_index):
            message = (
                f"refused to vote for {candidate} in term {term}, though it had not voted in that term and"
                " the candidate's log was as up to date as its own (Raft, 5.4.1)"
            )
            self._watching.object("vote-refused", message, self._node.loop.now_ns, self._node.name)

    def resumed(self) -> None:
        """Note that the node continues after a pause, during which it heard nothing."""
        self._heard_ns.clear()
        self._resumed_ns = self._node.loop.now_ns

    def changed_role(self, role: str) -> None:
        """Handle a change of role. If the node is now the leader, check its log and schedule a test read."""
        self._has_reported_isolation = False
        core = self._node.replica.node if self._node.replica is not None else None
        if role != "leader" or core is None:
            return
        if core.state is State.LEADER and core.log.last_term != core.current_term:
            message = (
                f"leads term {core.current_term} without an entry of that term; until it has one, it can"
                " neither commit earlier entries nor answer reads (Raft, 8)"
            )
            self._watching.object("no-own-entry", message, self._node.loop.now_ns, self._node.name)
        self._node.loop.at(self._node.loop.now_ns, self._send_test_read, self._node.boot)

    def timer_fired(self) -> None:
        """Check the node's role and election timing after a timer has fired.

        This reads the Raft core and not the event log, because the event log waits for the disk.
        """
        node = self._node
        if node.replica is None:
            return
        core = node.replica.node
        # A tenure is the time in which the node leads one term. `_last_tenure` is the tenure in which the timer last
        # fired, or None if the node did not lead then.
        tenure = node.boot, core.current_term

        if core.state is not State.LEADER:
            stepped_down_within_term = self._last_tenure == tenure
            if stepped_down_within_term:
                self._check_step_down(core.current_term)
            self._check_election_timing(core.ballot, core.election_due_ns - node.local_ns())
            self._last_tenure = None
            return

        # The node leads, so it has no reason to start an election.
        self._election_reset_ns = node.local_ns()
        if node.led_since_ns is not None:  # It is None until the new leader's term is on its disk.
            # A node hears nothing while it is paused, so only the time after its last pause counts.
            self._check_isolation(max(node.led_since_ns, self._resumed_ns))
            if self._watching.is_deposed(node.name):
                # Another node has been elected, so this one must not answer with its stale state.
                self._send_test_read(node.boot)
        self._last_tenure = tenure

    def _check_election_timing(self, ballot: Ballot | None, timeout_ns: int) -> None:
        """Check that the node waited long enough before it started an election.

        ballot:     the node's current round of asking for votes, if any
        timeout_ns: the time until its next election, which is the timeout that it has just drawn
        """
        node = self._node
        previous_ballot = self._ballot
        self._ballot = ballot
        # An election starts with a new ballot for pre-votes.
        if ballot is None or ballot is previous_ballot or not ballot.pre_vote:
            return

        # Report the drawn timeout to the cluster-wide checker.
        self._watching.waits(node.name, node.loop.now_ns, timeout_ns)
        if self._election_reset_ns is None:
            return
        waited_ns = node.local_ns() - self._election_reset_ns
        if waited_ns < self._election_min_ns:
            message = (
                f"started an election {waited_ns / 1e6:.0f} ms after it heard from its leader or granted a"
                f" vote; its shortest election timeout is {self._election_min_ns / 1e6:.0f} ms (Raft, 5.2)"
            )
            self._watching.object("needless-election", message, node.loop.now_ns, node.name)

    def _check_step_down(self, term: int) -> None:
        """Check that a leader which stepped down without a term change had really lost contact with the majority."""
        node = self._node
        now_ns = node.loop.now_ns
        # The leader must wait a whole election timeout for replies. Only half of it counts here, because the
        # leader's clock may run fast.
        window_ns = self._election_max_ns // 2
        recent_replies_ns = [at_ns for at_ns in self._answered_ns.values() if now_ns - at_ns < window_ns]
        if len(recent_replies_ns) + 1 >= self._quorum:  # The leader counts itself.
            repliers = "a majority" if len(recent_replies_ns) < len(node.nodes) - 1 else "every node"
            oldest_age_ns = now_ns - min(recent_replies_ns, default=now_ns)
            message = (
                f"stepped down as the leader of term {term}, though {repliers} answered it"
                f" within the last {oldest_age_ns / 1e6:.0f} ms"
            )
            self._watching.object("needless-step-down", message, now_ns, node.name)

    def _check_isolation(self, since_ns: int) -> None:
        """Check that a leader does not go on leading without a majority. Only the time after `since_ns` counts."""
        # A single node is a majority by itself, so it is never isolated.
        if self._quorum < 2 or self._has_reported_isolation:
            return
        node = self._node
        now_ns = node.loop.now_ns
        heard_times_ns = [self._heard_ns.get(peer, 0) for peer in node.nodes if peer != node.name]
        heard_times_ns.sort(reverse=True)
        peers_needed = self._quorum - 1  # The leader counts itself.
        # The times are sorted newest first, so this is when the leader last heard from enough peers.
        majority_heard_ns = heard_times_ns[peers_needed - 1]
        alone_ns = now_ns - max(since_ns, majority_heard_ns)
        if alone_ns > self._max_isolated_ns:
            self._has_reported_isolation = True
            message = f"still leads, though it has not heard from a majority for {alone_ns / 1e9:.2f} s"
            self._watching.object("leads-alone", message, now_ns, node.name)

    def _send_test_read(self, boot: int) -> None:
        node = self._node
        replica = node.replica
        if replica is None or node.paused or node.boot != boot:
            return
        committed = self._watching.committed
        asked_ns = node.loop.now_ns

        def on_outcome(outcome: ReadOutcome) -> None:
            if isinstance(outcome, ReadDone):
                self._has_read(asked_ns, outcome.applied_index, committed)

        node.do(replica.read, _empty_query, on_outcome)


def _empty_query(machine: StateMachine, applied_index: int) -> None:
    """Do nothing. Test reads use this function as their query, because they need only the read index."""
