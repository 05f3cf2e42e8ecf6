"""Checks linearizability by comparing the operations with the committed log.

Every acknowledged operation names its log index, so its order is known and no search is needed. The checker replays
the log and checks two conditions (Herlihy and Wing 1990). The log order must respect the real-time order of the
operations. And each operation's result must equal the result of the replay at that index.
"""

from __future__ import annotations

from typing import Any

from crosswind.checkers.history import Call, History
from crosswind.checkers.raft import events
from crosswind.checkers.raft.agreed_log import AgreedLog, Command, Replay, Want, agreed_log
from crosswind.checkers.raft.real_time import Placed, out_of_order
from crosswind.checkers.verdict import Anomaly, Verdict, conclude
from crosswind.checkers.words import count, name_call, name_entry, name_event, name_with_asker, shown

NAME = "committed-log"
# The history's commands, and what they are called in the log.
COMMANDS = {"append": "append", "write": "put", "cas": "cas"}


def committed_log(history: History) -> Verdict:
    """Check the order and the results of all operations against a replay of the committed log."""
    log = agreed_log(history)
    comparison = _LogComparison(history, log)
    comparison.judge_log()
    for call in comparison.calls:
        comparison.judge_call(call)
    comparison.judge_order()
    return conclude(
        NAME,
        f"a linearizable committed log: its {log.end:,} entries explain the order and the results of"
        f" {count(comparison.acknowledged, 'acknowledged operation')}",
        anomalies=comparison.anomalies,
        unknown=[*comparison.gaps, *comparison.unknown],
        vacuous=[] if comparison.acknowledged else ["no operation was acknowledged"],
        evidence={
            "acknowledged": comparison.acknowledged,
            "log_end": log.end,
            "placed": len(comparison.placed),
        },
    )


def want(call: Call) -> Want | None:
    """Return the (op, key, value) that the log should contain for a call. Return None if the call is not a command."""
    op = COMMANDS.get(call.invoke.f)
    if op is None:
        return None
    key, value = call.invoke.value
    if op == "cas":
        value = value[1]  # a cas has the pair (expected value, new value)
    return (op, str(key), str(value))


class _LogComparison:
    """Compares each call with a replay of the log.

    placed: calls with their log index, to check the real-time order
    """

    def __init__(self, history: History, log: AgreedLog) -> None:
        self.log = log
        self.replay = Replay(log)
        self.calls = [
            call for call in history.calls() if call.invoke.f in COMMANDS or call.invoke.f == "read"
        ]
        self.gaps = [*events.gaps(history), *log.unknown_start()]
        self.placed: list[Placed] = []
        self.anomalies: list[Anomaly] = []
        self.unknown: list[str] = []
        self.acknowledged = 0
        # Commands that several operations share: the log cannot tell which operation caused the entry.
        self._ambiguous: dict[Want, None] = {}

    # The log by itself

    def judge_log(self) -> None:
        """Report what is wrong with the log itself, whatever the clients were told."""
        for before, after in self.log.disagreements:
            self._add(
                "diverged-log",
                f"different entries were applied at index {before['index']}: {name_event(before)}"
                f" applied {name_entry(before)}, {name_event(after)} applied {name_entry(after)}",
                shown_events=(before, after),
            )
        self._judge_effects()

        # `log.end` is the last index before the first gap in the known entries.
        unreachable_entries = len(self.log.entries) - self.log.end
        if unreachable_entries:
            self.unknown.append(
                f"no node recorded log index {self.log.end + 1},"
                f" so the {unreachable_entries} entries after it cannot be replayed"
            )

    def _judge_effects(self) -> None:
        """Find commands that took effect twice, and entries that no client asked for."""
        callers: dict[Want, Call] = {}
        for call in self.calls:
            command = want(call)
            if command is None:
                continue
            if command not in callers:
                callers[command] = call
            else:
                self._ambiguous[command] = None
                self.unknown.append(
                    f"{name_call(callers[command])} and {name_call(call)} write the same value, so the log"
                    " cannot tell them apart"
                )

        # Only the keys that this history's calls use are judged. Commands on other keys are not expected in it.
        tested_keys = {str(call.invoke.value[0]) for call in self.calls}
        for command, indices in self.replay.effects.items():
            op, key, value = command
            caller = callers.get(command)
            if caller is None and key in tested_keys:
                self._add(
                    "unasked",
                    f"the log has {op} of {value} to {key} at index {indices[0]}, but no client invoked it",
                    shown_events=(self.log.entries[indices[0]],),
                )
            elif caller is not None and len(indices) > 1:
                self._add(
                    "duplicate-apply",
                    f"{name_call(caller)} took effect {len(indices)} times, at log indices"
                    f" {', '.join(map(str, indices))}",
                    caller,
                    shown_events=tuple(self.log.entries[index] for index in indices),
                )

    # Call by call

    def judge_call(self, call: Call) -> None:
        """Compare one call's result with the replay, and note its log index for the check of the order."""
        if call.type == "ok":
            self.acknowledged += 1
        expected_command = want(call)
        if expected_command is None:
            if call.type == "ok":
                self._judge_read(call)
            return
        if expected_command in self._ambiguous:
            # Several calls have this command, which `_judge_effects` has reported as unknown.
            return
        # The log indices at which the command took effect.
        effects = self.replay.effects.get(expected_command, [])
        if call.type == "ok":
            self._judge_acknowledged(call, expected_command, effects)
        elif call.type == "fail":
            self._judge_refused(call, expected_command, effects)
        elif effects:  # the client does not know the outcome, but the log does
            self._place(call, effects[0])

    def _judge_acknowledged(self, call: Call, expected_command: Want, effects: list[int]) -> None:
        """Check that an acknowledged command took effect, and at the log index in its answer.

        effects: the log indices at which the command took effect in the replay
        """
        index = _answered_index(call)
        if effects:
            self._place(call, effects[0])
            if index is not None and index not in effects:
                self._add(
                    "wrong-index",
                    f"{name_with_asker(call)} was acknowledged at log index {index}, but it took"
                    f" effect at index {effects[0]}; index {index} holds {self._describe_entry(index)}",
                    call,
                )
            return

        # The command had no effect in the replay. There are three cases: the log has it at that index but it did
        # nothing there, the event logs are too incomplete to tell, or the command was lost.
        command = self.replay.commands.get(index) if index is not None else None
        if command is not None and command.want == expected_command:
            self._judge_ineffective(call, command)
        elif self.gaps and (index is None or index > self.log.end):
            self._add_beyond_event_logs(call)
        else:
            index_note = (
                "" if index is None else f"; its log index, {index}, holds {self._describe_entry(index)}"
            )
            self._add(
                f"lost-{call.invoke.f}",
                f"{name_with_asker(call)} was acknowledged, but the committed log does not contain it{index_note}",
                call,
            )

    def _judge_ineffective(self, call: Call, command: Command) -> None:
        """Report a command that was acknowledged and is in the log, but had no effect when replayed."""
        if command.outcome == "applied":
            reason = f"the register held {shown(command.seen)}, not {shown(command.expected)}"
        else:
            reason = f"its session shows that it is {command.outcome}"
        self._add(
            f"lost-{call.invoke.f}",
            f"{name_with_asker(call)} was acknowledged at log index {command.index}, but had no effect"
            f" there: {reason}",
            call,
            shown_events=(self.log.entries[command.index],),
        )

    def _judge_refused(self, call: Call, expected_command: Want, effects: list[int]) -> None:
        """Check that a refused command had no effect, and that the log has it at the index in its answer, if any.

        A refusal names a log index if the command was a cas that found another value.

        effects: the log indices at which the command took effect in the replay
        """
        index = _answered_index(call)
        if effects:
            self._add(
                "refused-yet-applied",
                f"{name_with_asker(call)} was refused ({call.completion and call.completion.error}),"
                f" but it took effect at log index {effects[0]}",
                call,
                shown_events=(self.log.entries[effects[0]],),
            )
        elif index is None:
            return  # refused before it reached the log
        elif index > self.log.end and self.gaps:
            self._add_beyond_event_logs(call)
        elif (command := self.replay.commands.get(index)) is None or command.want != expected_command:
            self._add(
                "wrong-index",
                f"{name_with_asker(call)} was refused as a mismatch at log index {index}, but that"
                f" index holds {self._describe_entry(index)}",
                call,
            )
        else:
            # The refusal was decided by the command's first copy in the log. Later copies are retries.
            first_index = self.replay.copies[command.client, command.seq][0]
            self._place(call, first_index)

    def _judge_read(self, call: Call) -> None:
        """Check that a read returned what the replay gives at the log index in its answer."""
        index = _answered_index(call)
        if index is None:
            self.unknown.append(
                f"{name_call(call)} was answered without a log index, so its result cannot be checked"
            )
            return
        if index > self.log.end:
            # The log cannot be replayed that far. That is an anomaly only if no event is missing, and no node applied
            # the index.
            if self.gaps or index in self.log.entries:
                self._add_beyond_event_logs(call)
            else:
                message = (
                    f"{name_with_asker(call)} was answered from applied index {index}, but no node ever"
                    " applied that index"
                )
                self._add("wrong-index", message, call)
            return

        self._place(call, index)
        assert call.completion is not None  # it is ok
        key, seen = call.completion.value
        if isinstance(seen, list):
            expected = self.replay.items(key, index)
            if seen != expected:
                self._add_wrong_list(call, index, expected, seen)
        else:
            # The log stores the values of registers as text.
            expected_text = self.replay.register(key, index)
            if expected_text != (None if seen is None else str(seen)):
                self._add(
                    "wrong-content",
                    f"{name_with_asker(call)} returned {shown(seen)} from applied index {index}; the"
                    f" log gives {shown(expected_text)} there",
                    call,
                )

    def _add_wrong_list(self, call: Call, index: int, expected: list[Any], seen: list[Any]) -> None:
        """Report the first position at which a list that was read differs from the list in the replay."""
        common_length = min(len(expected), len(seen))
        position = next((i for i in range(common_length) if expected[i] != seen[i]), common_length)
        in_log = f"{expected[position]}" if position < len(expected) else "no element"
        returned = f"{seen[position]}" if position < len(seen) else "no element"
        is_repeated = position < len(seen) and seen[position] in seen[:position]
        again = " for the second time" if is_repeated else ""
        self._add(
            "wrong-content",
            f"{name_with_asker(call)} returned {returned}{again} at position {position + 1};"
            f" the log has {in_log} there at applied index {index}",
            call,
        )

    # The order

    def judge_order(self) -> None:
        """Report each call that started after another call had completed, yet comes before that call in the log."""
        # `earlier` and `later` refer to real time. The `place` of a command is its log index, and the `place` of a read
        # is the applied index from which it was answered.
        for earlier, later in out_of_order(self.placed):
            earlier_completion = _describe_completion(earlier)
            if later.is_command:
                self._add(
                    "real-time-order",
                    f"{name_with_asker(later.call)} started after {earlier_completion}, but it took effect"
                    f" earlier, at log index {later.place}",
                    earlier.call,
                    later.call,
                )
            else:
                self._add(
                    "stale-read",
                    f"{name_with_asker(later.call)} started after {earlier_completion}, but it was answered from"
                    f" applied index {later.place}, which {self._describe_staleness(earlier, later)}",
                    earlier.call,
                    later.call,
                )

    def _describe_staleness(self, earlier: Placed, later: Placed) -> str:
        key = later.call.invoke.value[0]
        earlier_key = earlier.call.invoke.value[0]
        if earlier.is_command and key == earlier_key and earlier.call.type == "ok":
            return "does not contain it"
        return "is older"

    # Helpers

    def _place(self, call: Call, index: int) -> None:
        self.placed.append(Placed(call, index, is_command=call.invoke.f != "read"))

    def _describe_entry(self, index: int) -> str:
        entry = self.log.entries.get(index)
        return name_entry(entry) if entry is not None else "no entry that a node applied"

    def _add_beyond_event_logs(self, call: Call) -> None:
        index = _answered_index(call)
        where = "" if index is None else f" (log index {index})"
        self.unknown.append(
            f"{name_call(call)} was acknowledged{where}, but the nodes' event logs do not reach that far"
        )

    def _add(
        self, kind: str, message: str, *calls: Call, shown_events: tuple[dict[str, Any], ...] = ()
    ) -> None:
        ops = tuple(call.invoke.index for call in calls)
        time_ns = calls[-1].invoke.time_ns if calls else shown_events[-1]["time_ns"]
        self.anomalies.append(Anomaly(kind, message[0].upper() + message[1:], ops, shown_events, time_ns))


def _answered_index(call: Call) -> int | None:
    return call.completion.witness if call.completion is not None else None


def _describe_completion(earlier: Placed) -> str:
    call = earlier.call
    if not earlier.is_command:
        return f"{name_with_asker(call)} was answered from applied index {earlier.place}"
    how = "acknowledged" if call.type == "ok" else "answered"
    return f"{name_call(call)} was {how} at log index {earlier.place}"
