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
    log = agreed_log(history)
    replay = Replay(log)
    repeated = {command: indices for command, indices in replay.copies.items() if len(indices) > 1}
    # Where nodes applied different logs, sessions differ too: committed-log reports that.
    split = [
        f"{name_event(a)} and {name_event(b)} applied different entries at one index"
        for a, b in log.disagreements
    ]
    anomalies = [] if split else [*_wrong_outcomes(log, replay), *_wrong_answers(history, replay)]
    duplicates = sum(len(indices) - 1 for indices in repeated.values())
    return conclude(
        NAME,
        f"{duplicates} retried commands reached the log; none took effect twice",
        anomalies=anomalies,
        unknown=[*split, *events.gaps(history)],
        vacuous=[]
        if duplicates
        else ["no retried command reached the log, so no command could have been applied twice"],
        evidence={"duplicates": duplicates, "commands": len(replay.copies)},
    )


def _wrong_outcomes(log: AgreedLog, replay: Replay) -> list[Anomaly]:
    """Return an anomaly for each command whose outcome at a node differs from its outcome in a replay of the log."""
    anomalies = []
    for index, command in replay.commands.items():
        for outcome, event in log.outcomes[index].items():
            if outcome == command.outcome:
                continue
            first = replay.copies[command.client, command.seq][0]
            concerned: tuple[dict[str, Any], ...] = (event,)
            which = f"command {command.seq} of {command.client} at index {index}"
            story = f"{name_event(event)} handled {which} as {outcome}"
            if outcome == "applied" and command.outcome in ("duplicate", "stale"):
                kind = "applied-twice"
                why = f"it is {command.outcome}: index {first} already holds the same command"
                if first == index:
                    kind = "applied-stale"
                    why = "a later command of the same session comes before it in the log"
                concerned = (log.entries[first], event)
            else:
                kind = "wrong-outcome"
                why = f"by the log it is {command.outcome}"
            anomalies.append(Anomaly(kind, f"{story}, but {why}", (), concerned, event["time_ns"]))
    return anomalies


def _wrong_answers(history: History, replay: Replay) -> list[Anomaly]:
    """Return anomalies for operations that took effect twice, and for retries that got the wrong log index.

    The response to a retry must have the log index of the command's first copy.
    """
    anomalies = []
    for call in history.calls():
        wanted = want(call)
        effects = replay.effects.get(wanted, []) if wanted is not None else []
        if len(effects) > 1:
            message = f"{name_call(call)} took effect at log indices {', '.join(map(str, effects))}"
            anomalies.append(Anomaly("applied-twice", message, (call.invoke.index,), (), call.invoke.time_ns))
        answer = call.completion.witness if call.completion is not None else None
        command = replay.commands.get(answer) if answer is not None else None
        if command is None or command.want != wanted:
            continue
        first = replay.copies[command.client, command.seq][0]
        if answer != first:
            message = (
                f"{name_with_asker(call)} is at log index {first}, but was answered with {answer}, the"
                " index of its retry"
            )
            anomalies.append(Anomaly("wrong-answer", message, (call.invoke.index,), (), call.invoke.time_ns))
    return anomalies
