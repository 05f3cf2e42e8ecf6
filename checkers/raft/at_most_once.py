"""At most once: a command that a client retries takes effect once, and the retry gets the first answer
(Ongaro's thesis, §6.3)."""

from __future__ import annotations

from typing import Any

from crosswind.checkers.history import History
from crosswind.checkers.raft import events
from crosswind.checkers.raft.agreed_log import AgreedLog, Replay, agreed_log
from crosswind.checkers.raft.committed_log import want
from crosswind.checkers.verdict import Anomaly, Verdict, conclude
from crosswind.checkers.words import name_call, name_event, name_with_asker

NAME = "at-most-once"


def at_most_once(history: History) -> Verdict:
    """Check that no retried command took effect twice, and that each retry got the answer to the first attempt."""
    log = agreed_log(history)
    replay = Replay(log)

    # If nodes applied different logs, their sessions differ too, so outcomes cannot be compared with one replay. The
    # verdict is then unknown, and the checker committed-log reports the different logs as a violation.
    disagreements = [
        f"{name_event(first)} and {name_event(second)} applied different entries at one index"
        for first, second in log.disagreements
    ]
    anomalies = []
    if not disagreements:
        anomalies = [*_wrong_outcomes(log, replay), *_wrong_answers(history, replay)]

    # `copies` has the log indices of each command. All but the first are retries.
    duplicates = sum(len(indices) - 1 for indices in replay.copies.values())
    vacuous = []
    if not duplicates:
        vacuous.append("no retried command reached the log, so no command could have been applied twice")
    return conclude(
        NAME,
        f"{duplicates} retried commands reached the log; none took effect twice",
        anomalies=anomalies,
        unknown=[*disagreements, *events.gaps(history)],
        vacuous=vacuous,
        evidence={"duplicates": duplicates, "commands": len(replay.copies)},
    )


def _wrong_outcomes(log: AgreedLog, replay: Replay) -> list[Anomaly]:
    """Return an anomaly for each command whose outcome at a node differs from its outcome in a replay of the log.

    The outcome is "applied", "no-session", "duplicate" (the command has the latest sequence number of its session) or
    "stale" (it has a lower one).
    """
    anomalies = []
    for index, command in replay.commands.items():
        for outcome, event in log.outcomes[index].items():
            if outcome == command.outcome:
                continue
            # The index of the command's first copy in the log.
            first_index = replay.copies[command.client, command.seq][0]
            shown_events: tuple[dict[str, Any], ...] = (event,)
            command_name = f"command {command.seq} of {command.client} at index {index}"
            what_happened = f"{name_event(event)} handled {command_name} as {outcome}"
            if outcome == "applied" and command.outcome in ("duplicate", "stale"):
                kind = "applied-twice"
                objection = f"it is {command.outcome}: index {first_index} already holds the same command"
                if first_index == index:
                    # This is the command's first copy, so it is not a retry. The replay skipped it because its session
                    # had already run a command with a higher sequence number.
                    kind = "applied-stale"
                    objection = "a later command of the same session comes before it in the log"
                shown_events = (log.entries[first_index], event)
            else:
                kind = "wrong-outcome"
                objection = f"by the log it is {command.outcome}"
            anomalies.append(
                Anomaly(kind, f"{what_happened}, but {objection}", (), shown_events, event["time_ns"])
            )
    return anomalies


def _wrong_answers(history: History, replay: Replay) -> list[Anomaly]:
    """Return anomalies for operations that took effect twice, and for retries that got the wrong log index.

    The response to a retry must have the log index of the command's first copy.
    """
    anomalies = []
    for call in history.calls():
        expected_command = want(call)  # the (op, key, value) that the log should have for it; None for a read
        effect_indices = replay.effects.get(expected_command, []) if expected_command is not None else []
        if len(effect_indices) > 1:
            message = f"{name_call(call)} took effect at log indices {', '.join(map(str, effect_indices))}"
            anomalies.append(Anomaly("applied-twice", message, (call.invoke.index,), (), call.invoke.time_ns))

        # The witness is the log index in the response. If the log has another command there, the checker committed-log
        # reports that.
        answered_index = call.completion.witness if call.completion is not None else None
        command = replay.commands.get(answered_index) if answered_index is not None else None
        if command is None or command.want != expected_command:
            continue
        first_index = replay.copies[command.client, command.seq][0]
        if answered_index != first_index:
            message = (
                f"{name_with_asker(call)} is at log index {first_index}, but was answered with {answered_index}, the"
                " index of its retry"
            )
            anomalies.append(Anomaly("wrong-answer", message, (call.invoke.index,), (), call.invoke.time_ns))
    return anomalies
