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
from crosswind.system.orchestrator.raft.roles import Ballot, State

# An isolated leader must step down within two checks of the quorum, and this.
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
        self._patience_ns, self._election_max_ns = (ms * MS for ms in election_ms)
        self._alone_ns = int(2.1 * self._election_max_ns) + ALONE_SLACK_NS
        self._heard_ns: dict[str, int] = {}
        # The (boot, term) in which the node led when its timer last fired.
        # Then: when each follower last answered in that term.
        self._led: tuple[int, int] | None = None
        self._answered_ns: dict[str, int] = {}
        self._resumed_ns = 0
        self._complained = False
        # {(candidate, term): whether its log was ever up to date when it asked}, and when it first asked.
        self._fit: dict[tuple[str, int], bool] = {}
        self._asked_ns: dict[tuple[str, int], int] = {}
        # {(candidate, term, boot): the last (term, index) of the candidate's log; None if no vote is due}
        self._owes: dict[tuple[str, int, int], tuple[int, int] | None] = {}
        # When the node last heard from a leader or granted a vote, on its own clock.
        self._content_ns: int | None = None
        self._ballot: Ballot | None = None

    def heard(self, src: str, message: Message) -> None:
        """Note a message before the node handles it."""
        self._heard_ns[src] = self._node.loop.now_ns
        if self._node.replica is None:
            return
        core = self._node.replica.node
        if isinstance(message, AppendEntries):
            if message.term >= core.current_term:
                self._content_ns = self._node.local_ns()
        elif isinstance(message, AppendEntriesReply):
            if message.term == core.current_term:
                self._answered_ns[src] = self._node.loop.now_ns
        elif isinstance(message, RequestVote) and not message.pre_vote:
            self._watching.asks_for_votes(message.term, src)
            log = core.log
            asked = (src, message.term)
            last = message.last_log_term, message.last_log_index
            fit = last >= (log.last_term, log.last_index)
            self._fit[asked] = self._fit.get(asked, False) or fit
            self._asked_ns.setdefault(asked, self._node.local_ns())
            owes = *asked, self._node.boot
            free = message.term > core.current_term or core.voted_for in (None, src)
            if message.term >= core.current_term and fit and free:
                self._owes.setdefault(owes, last)
            else:
                self._owes[owes] = None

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
        if not self._fit.get((candidate, term), False):
            message = f"voted for {candidate} in term {term}, whose log is less up to date (Raft, 5.4.1)"
            self._watching.object("vote-for-less", message, now_ns, name)
        given_ns = self._asked_ns.get((candidate, term), 0)
        self._content_ns = max(self._content_ns or 0, given_ns)

    def refuses(self, term: int, candidate: str) -> None:
        """Check that the node has a valid reason to refuse a vote.

        The refusal may answer an older request. But if any request from this candidate had to be granted, the node
        must have voted by now.
        """
        core = self._node.replica.node if self._node.replica is not None else None
        last = self._owes.get((candidate, term, self._node.boot))
        if core is None or last is None or core.current_term != term:
            return
        if core.voted_for is None and last >= (core.log.last_term, core.log.last_index):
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
        self._complained = False
        core = self._node.replica.node if self._node.replica is not None else None
        if role != "leader" or core is None:
            return
        if core.state is State.LEADER and core.log.last_term != core.current_term:
            message = (
                f"it leads term {core.current_term} without an entry of that term; until it has one, it can"
                " neither commit earlier entries nor answer reads (Raft, 8)"
            )
            self._watching.object("no-own-entry", message, self._node.loop.now_ns, self._node.name)
        self._node.loop.at(self._node.loop.now_ns, self._read, self._node.boot)

    def timer_fired(self) -> None:
        """Check the node's role and election timing after a timer has fired.

        This reads the Raft core and not the event log, because the event log waits for the disk.
        """
        node = self._node
        if node.replica is None:
            return
        core = node.replica.node
        leads = core.state is State.LEADER
        tenure = (node.boot, core.current_term)
        if not leads:
            if self._led == tenure:
                self._check_reason(core.current_term)
            self._check_patience(core.ballot, core.election_due_ns - node.local_ns())
        if leads:
            self._content_ns = node.local_ns()
        if leads and node.led_since_ns is not None:
            self._check_alone(max(node.led_since_ns, self._resumed_ns))
            if self._watching.is_deposed(node.name):
                self._read(node.boot)
        self._led = tenure if leads else None

    def _check_patience(self, ballot: Ballot | None, timeout_ns: int) -> None:
        """Check that the node waited long enough before it started an election."""
        node = self._node
        known = self._ballot
        self._ballot = ballot
        if ballot is None or ballot is known or not ballot.pre_vote:
            return
        self._watching.waits(node.name, node.loop.now_ns, timeout_ns)
        if self._content_ns is None:
            return
        waited_ns = node.local_ns() - self._content_ns
        if waited_ns < self._patience_ns:
            message = (
                f"started an election {waited_ns / 1e6:.0f} ms after it heard from its leader or granted a"
                f" vote; its shortest election timeout is {self._patience_ns / 1e6:.0f} ms (Raft, 5.2)"
            )
            self._watching.object("needless-election", message, node.loop.now_ns, node.name)

    def _check_reason(self, term: int) -> None:
        """Check that a leader which stepped down without a term change had really lost contact with the majority."""
        node = self._node
        now_ns = self._node.loop.now_ns
        # Half of what it must allow them: its own clock may go faster.
        answered = [at for at in self._answered_ns.values() if now_ns - at < self._election_max_ns // 2]
        if len(answered) + 1 >= self._quorum:
            message = (
                f"stepped down as the leader of term {term}, though"
                f" {'a majority' if len(answered) < len(node.nodes) - 1 else 'every node'} answered it"
                f" within the last {(now_ns - min(answered, default=now_ns)) / 1e6:.0f} ms"
            )
            self._watching.object("needless-step-down", message, now_ns, node.name)

    def _check_alone(self, since_ns: int) -> None:
        node = self._node
        now_ns = self._node.loop.now_ns
        others = sorted(
            (self._heard_ns.get(peer, 0) for peer in node.nodes if peer != node.name), reverse=True
        )
        if self._quorum < 2 or self._complained:
            return
        alone_ns = now_ns - max(since_ns, others[self._quorum - 2])
        if alone_ns > self._alone_ns:
            self._complained = True
            message = f"still leads, though it has not heard from a majority for {alone_ns / 1e9:.2f} s"
            self._watching.object("leads-alone", message, now_ns, node.name)

    def _read(self, boot: int) -> None:
        node = self._node
        replica = node.replica
        if replica is None or node.paused or node.boot != boot:
            return
        committed = self._watching.committed
        asked_ns = node.loop.now_ns

        def done(outcome: ReadOutcome) -> None:
            if isinstance(outcome, ReadDone):
                self._has_read(asked_ns, outcome.applied_index, committed)

        node.do(replica.read, _nothing, done)


def _nothing(machine: StateMachine, applied_index: int) -> None:
    """Do nothing. Test reads use this function as their query, because they need only the read index."""
