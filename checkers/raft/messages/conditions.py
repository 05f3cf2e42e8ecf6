"""What a run allows a rule to assume: a whole recording, fixed members, and disks that keep what was saved."""

from __future__ import annotations

import json
import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from crosswind._raft_messages import Message
from crosswind.checkers.history import FaultWindow, History
from crosswind.checkers.raft.messages.recording import Recording


@dataclass(frozen=True)
class Conditions:
    """The limits of what the rules may conclude.

    whole_until_ns:    before this time, the recording has every message that a node received
    fixed_until_ns:    before this time, the voters are those of the recording's setup
    why_not_fixed:     what ended that time, or ""
    is_only_suspected: whether nothing but a sign says that the members are not fixed, so that the user must tell
    first_restart_ns:  before this time, no node can have restarted
    erasures:          the faults that may take away what a node has saved
    disk_faults:       the faults during which a node may be unable to save
    may_change:        whether the class says that the members are not fixed
    """

    whole_until_ns: float
    fixed_until_ns: float
    why_not_fixed: str
    is_only_suspected: bool
    first_restart_ns: float
    erasures: Sequence[FaultWindow]
    disk_faults: Sequence[FaultWindow]
    may_change: bool = False

    @classmethod
    def of(cls, recording: Recording, history: History) -> Conditions:
        faults = list(history.faults())
        changes = list(_changes_of_members(recording, faults))
        signs = (
            [(0, sign) for sign in _signs_of_other_members(recording)]
            if recording.setup.fixed_members
            else []
        )
        fixed_until_ns, why_not_fixed = min([*changes, *signs], default=(math.inf, ""))
        exits = [*history.facts.get("exits", ()), *history.facts.get("restarts", ())]
        restarts_ns = [fault.inject_ns for fault in faults if fault.does.restarts]
        if exits or history.facts.get("background"):
            # An exit is noticed late, and maintenance in the background records none.
            restarts_ns.append(0)
        return cls(
            whole_until_ns=recording.whole_until_ns,
            fixed_until_ns=fixed_until_ns,
            why_not_fixed=why_not_fixed,
            is_only_suspected=bool(signs) and not changes,
            first_restart_ns=min(restarts_ns, default=math.inf),
            erasures=[fault for fault in faults if _may_erase(fault)],
            disk_faults=[fault for fault in faults if "disks" in fault.does.harms],
            may_change=not recording.setup.fixed_members,
        )

    def can_count(self, time_ns: int) -> bool:
        """Return whether every majority that had formed by this time shows in the recording."""
        return time_ns < self.whole_until_ns and time_ns < self.fixed_until_ns

    def is_same_process(self, one: Message, other: Message) -> bool:
        """Return whether the sender of two messages certainly did not restart between them."""
        if one.sender_boot and other.sender_boot:
            return one.sender_boot == other.sender_boot
        return max(one.seen_ns, other.seen_ns) < self.first_restart_ns

    def may_be_earlier_process(self, one: Message, other: Message) -> bool:
        """Return whether a node may have written one message before a restart, and the other after it."""
        if one.sender_boot and other.sender_boot:
            return one.sender_boot < other.sender_boot
        return other.sender_boot != 1 and other.seen_ns >= self.first_restart_ns

    def may_have_erased(self, node: str, *messages: Message | None) -> bool:
        """Return whether a fault may have taken a node's files away between these messages."""
        faults = [
            fault
            for fault in self.erasures
            if node in fault.nodes or not fault.nodes or _may_change_members(fault)
        ]
        return _overlaps(faults, messages)

    def may_have_failed_to_save(self, *messages: Message | None) -> bool:
        return _overlaps(self.disk_faults, messages)


def _overlaps(faults: Sequence[FaultWindow], messages: Sequence[Message | None]) -> bool:
    times_ns = [message.seen_ns for message in messages if message]
    first_ns = min(times_ns)
    last_ns = max(times_ns)
    return any(fault.inject_ns <= last_ns and first_ns <= (fault.healed_ns or math.inf) for fault in faults)


def _may_erase(fault: FaultWindow) -> bool:
    harms = fault.does.harms
    # A disk whose calls fail tells the node so. It keeps whatever it has confirmed.
    damages_silently = "data" in harms and "disks" not in harms
    return damages_silently or _may_change_members(fault)


def _may_change_members(fault: FaultWindow) -> bool:
    return "members" in fault.does.harms or "unknown" in fault.does.harms


def _changes_of_members(recording: Recording, faults: Sequence[FaultWindow]) -> Iterator[tuple[float, str]]:
    """Yield each time from which the voters may have been others, with the reason."""
    if not recording.setup.fixed_members:
        yield 0, "the members are not fixed"
    for fault in faults:
        if _may_change_members(fault):
            yield fault.inject_ns, f"the fault {fault.nemesis} may have changed the members"
    for (index, _), sent in recording.reigns.sent.items():
        # The first entry names the founders. In a log that begins at 0, entry 1 follows another.
        if sent.entry.is_configuration and (index > 1 or (0, sent.previous_term) in recording.reigns.sent):
            yield sent.message.seen_ns, f"entry {index} changed the members"


def _signs_of_other_members(recording: Recording) -> Iterator[str]:
    """Yield what suggests that the voters were others at some time, but does not prove it."""
    if call := recording.setup.membership_call:
        remedy = f"if it does not, write Raft(…, calls={{{json.dumps(call[:100])}: None}})"
        yield f"the call {call:.100} may change the members ({remedy})"
    first_reign = next(iter(recording.reigns), None)
    if first_reign and not recording.gaps:
        led_ns = first_reign.first.seen_ns
        participants = {message.sender for message, _ in recording.ballots if message.seen_ns <= led_ns}
        if first_reign.leader not in participants:
            yield f"{first_reign.leader} led before any election, as if it had founded the cluster alone"
