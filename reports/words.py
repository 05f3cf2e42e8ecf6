"""Texts that the terminal and the page share."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Sequence
from typing import Any

from crosswind._stored_texts import CRASHED
from crosswind.checkers.formats.op_maps import is_transaction
from crosswind.checkers.history import Call, Op
from crosswind.checkers.verdict import Validity, Verdict
from crosswind.checkers.words import count
from crosswind.reports.secrets import hide

# A run's verdict. A checker's verdict is the validity's value.
OUTCOME = {
    Validity.YES: "PASS",
    Validity.NO: "FAIL",
    Validity.UNKNOWN: "UNKNOWN",
    Validity.VACUOUS: "VACUOUS",
}
# A shape for each verdict, so that colour is not the only difference.
MARK = {Validity.YES: "✓", Validity.NO: "✕", Validity.UNKNOWN: "?", Validity.VACUOUS: "○"}

_LIST_EDGE = 3
_TEXT_LIMIT = 200
_MESSAGE_LIMIT = 1_000
_LONG_READ = 8
_ROW_OPERATIONS = ("insert", "delete", "move")
_MAX_MICRO_OPERATIONS = 8
_LONGEST_SECRET = 512
_LONG_WORD = re.compile(r"\S{120,}")


def number(value: float) -> str:
    """Format a number, such as "12,345" or "0.25"."""
    if value == round(value):
        return f"{round(value):,}"
    return f"{value:,.3g}" if abs(value) < 1000 else f"{value:,.0f}"


def figure(name: str, value: Any) -> tuple[str, str]:
    """Format a named JSON value as (label, text), moving the unit from the name to the text.

    For example, the name "bound_s" with the value 15 becomes ("bound", "15 s").
    """
    if isinstance(value, bool) or not isinstance(value, (int, float)):
        return name.replace("_", " "), compact(value)
    if name.endswith("_ns"):
        return name.removesuffix("_ns").replace("_", " "), duration(round(value))
    unit = next((unit for unit in ("s", "ms", "bytes") if name.endswith(f"_{unit}")), None)
    if unit is None:
        return name.replace("_", " "), number(value)
    return name.removesuffix(f"_{unit}").replace("_", " "), f"{number(value)} {unit}"


def duration(ns: int) -> str:
    """Format a duration, such as "850 µs", "12.3 ms" or "2 min 05 s"."""
    # The thresholds lie just below round numbers, since such values are rounded up to these numbers.
    if ns >= 99_950_000_000:
        minutes, seconds = divmod(round(ns / 1e9), 60)
        return f"{minutes} min {seconds:02d} s"
    for unit, size in (("s", 10**9), ("ms", 10**6)):
        if ns >= 0.9995 * size:
            return f"{_three_digits(ns / size)} {unit}"
    return f"{ns / 1000:.0f} µs"


def _three_digits(value: float) -> str:
    if value < 9.995:
        return f"{value:.2f}"
    return f"{value:.1f}" if value < 99.95 else f"{value:.0f}"


def tick_duration(ns: int) -> str:
    """Format a round duration, such as "200 ms"."""
    units = ("s", 10**9), ("ms", 10**6), ("µs", 10**3), ("ns", 1)
    unit, size = next((unit, size) for unit, size in units if ns >= size)
    return f"{ns // size:,} {unit}"


def visible(text: str) -> str:
    """Return a text on one line and without secrets. Control characters and marks that change the text's direction
    are written as escapes, such as \\u202e."""
    text = hide(text)
    if text.isprintable():
        return text
    text = " ".join(text.split())
    return "".join(character if character.isprintable() else _escape(character) for character in text)


def _escape(character: str) -> str:
    if ord(character) < 256:
        return f"\\x{ord(character):02x}"
    return character.encode("ascii", "backslashreplace").decode()


def compact(value: Any) -> str:
    """Format a JSON value on one line. Long lists are shortened in the middle, and long strings at the end."""
    return shorten(_compact(value))


def _compact(value: Any) -> str:
    if type(value) is int:
        return str(value)
    if isinstance(value, str):
        return _start(value, 2 * _TEXT_LIMIT)
    if isinstance(value, (list, tuple)):
        return _compact_list(value)
    if isinstance(value, dict):
        return "{" + ", ".join([f"{key}: {_compact(item)}" for key, item in value.items()]) + "}"
    if isinstance(value, (set, frozenset)):
        return "{" + ", ".join(sorted(map(_compact, value))) + "}"
    return json.dumps(value, ensure_ascii=False)


def _compact_list(values: Sequence[Any]) -> str:
    left_out = len(values) - 2 * _LIST_EDGE
    if left_out <= 1:
        return f"[{_items(values)}]"
    return f"[{_items(values[:_LIST_EDGE])}, … {left_out:,} more …, {_items(values[-_LIST_EDGE:])}]"


def _items(values: Sequence[Any]) -> str:
    if set(map(type, values)) == {int}:  # most lists are; this is several times faster
        return repr(list(values))[1:-1]
    return ", ".join(map(_compact, values))


def shorten(text: str, most: int = _TEXT_LIMIT) -> str:
    """Return a text on one line and without secrets, cut to `most` characters."""
    text = visible(_start(text, 2 * most))
    return text if len(text) <= most else f"{text[: most - 1]}…"


def _start(text: str, length: int) -> str:
    """Return the first `length` characters of a text. Secrets are hidden before the cut, so no part of one shows."""
    return text if len(text) <= length else hide(text[: length + _LONGEST_SECRET])[:length]


def without_middle(text: str, most: int) -> str:
    """Return a text on one line. If it is longer than `most` characters, replace its middle with an ellipsis."""
    text = visible(text)
    half = (most - 1) // 2
    return text if len(text) <= most else f"{text[: most - 1 - half]}…{text[-half:]}"


def readable(message: str) -> str:
    """Shorten the long values in a checker's message, so that the words around them stay visible."""
    message = _LONG_WORD.sub(
        lambda match: f"{match[0][:40]}… {len(match[0]) - 60:,} characters …{match[0][-20:]}", hide(message)
    )
    if len(message) > _MESSAGE_LIMIT:
        half = _MESSAGE_LIMIT // 2
        message = f"{message[:half]} … {len(message) - 2 * half:,} characters … {message[-half:]}"
    return visible(message)


def describe_call(call: Call, most: int = _TEXT_LIMIT, *, own: bool = False) -> str:
    """Describe an operation, such as "append 41 to k3" or "read k3 → [40, 41]".

    own: whether the operation belongs to a user-defined workload
    """
    return shorten(_describe_user_call(call, most) if own else _describe_built_in_call(call), most)


def _describe_user_call(call: Call, max_length: int) -> str:
    """Describe a user-defined operation, such as "pay 17 → true". Its completion's value may be [argument, result]."""
    function = call.invoke.f
    argument = call.invoke.value
    completion = call.completion
    request = function if argument is None else f"{function} {_compact(argument)}"
    if completion is None or completion.type != "ok" or completion.value == argument:
        return request
    result = completion.value
    if argument is not None and _is_pair(result):
        _, result = result
    return f"{shorten(request, max_length * 2 // 3)} → {_compact(result)}"


def _describe_built_in_call(call: Call) -> str:
    """Describe an operation by the form of its value: a transaction, [key, argument], or anything else."""
    function = call.invoke.f
    value = call.invoke.value
    result = call.completion.value if call.completion is not None and call.type == "ok" else None
    # A transaction is a list of micro-operations, each of which is a list. Its result also has what the reads found.
    if isinstance(value, list) and value and isinstance(value[0], list) and all(map(_is_micro, value)):
        return _describe_transaction(result or value)

    if isinstance(value, dict) and "job" in value:
        return _describe_job_call(function, value, result)

    # A completion that only repeats the invocation's value adds nothing.
    if result == value:
        result = None
    # A pair is usually [key, argument]. But it may also be the [old, new] of a compare-and-set ("cas"), or a list of
    # two sends or polls in a log workload.
    if _is_pair(value):
        first, second = value
        is_log_operation = _is_log_operation(value)
        if function == "cas" and (is_log_operation or not isinstance(second, list)):
            # This is a compare-and-set of a single register, which has no key.
            return f"cas from {_compact(first)} to {_compact(second)}"
        if not is_log_operation:
            return _describe_keyed_call(call, first, second, result)
    request = function if value is None else f"{function} {_compact(value)}"
    return request if result is None else f"{request} → {_compact(result)}"


def _describe_job_call(function: str, value: dict[str, Any], result: Any) -> str:
    """Describe an operation on a job, such as "submit j7 [700, 701]" or "state j7 → running"."""
    request = f"{function} {_compact(value['job'])}"
    if "records" in value:
        request += f" {_compact(value['records'])}"
    if value.get("fails"):
        request += ", meant to fail"
    if not isinstance(result, dict):
        return request if result is None else f"{request} → {_compact(result)}"
    answers = [_compact(answer) for name, answer in result.items() if name not in value]
    return f"{request} → {', '.join(answers)}" if answers else request


def _describe_transaction(micro_ops: Sequence[Any]) -> str:
    text = "; ".join(map(_describe_micro, micro_ops[:_MAX_MICRO_OPERATIONS]))
    if len(micro_ops) > _MAX_MICRO_OPERATIONS:
        text += f"; … {len(micro_ops) - _MAX_MICRO_OPERATIONS} more"
    return text


def _describe_keyed_call(call: Call, key: Any, argument: Any, result: Any) -> str:
    """Describe an operation on one key. result: the completion's value, or None if that adds nothing"""
    function = call.invoke.f
    if _is_pair(result) and result[0] == key:
        _, result = result
    if function == "read":
        request = f"read {_compact(key)}"
        return f"{request} → {_around_repeat(result)}" if call.type == "ok" else request

    if function == "delete" and argument is None:
        request = f"delete {_compact(key)}"
    elif function == "cas" and _is_pair(argument):
        old_value, new_value = argument
        request = f"cas {_compact(key)} from {_compact(old_value)} to {_compact(new_value)}"
    else:
        request = f"{function} {_compact(argument)} to {_compact(key)}"
    return request if result is None else f"{request} → {_compact(result)}"


def _is_pair(value: Any) -> bool:
    return isinstance(value, list) and len(value) == 2


def _around_repeat(result: Any) -> str:
    """Describe a read's result. If a long list has a duplicate, shorten it so that both copies stay visible."""
    if not isinstance(result, list) or len(result) <= _LONG_READ:
        return _compact(result)
    first_indices: dict[int | str, int] = {}
    for index, element in enumerate(result):
        if not isinstance(element, int | str):
            continue
        first_index = first_indices.setdefault(element, index)
        if first_index != index:
            before = "… " if first_index > 0 else ""
            between = " …" if index > first_index + 1 else ""
            after = ", …" if index < len(result) - 1 else ""
            return (
                f"[{before}{_compact(element)},{between} {_compact(element)}{after}] ({len(result):,} in all)"
            )
    return _compact(result)


def _is_log_operation(value: list[Any]) -> bool:
    """Return whether an operation's value is a list of sends and polls of a log workload.

    Without this check, a list of two such items would be mistaken for [key, argument].
    """
    return all(isinstance(micro_op, list) and micro_op[:1] in (["send"], ["poll"]) for micro_op in value)


def _is_micro(value: Any) -> bool:
    """Tell whether a value is one step of a transaction, such as ["r", key, result]."""
    return is_transaction([value]) or (
        isinstance(value, list) and len(value) == 3 and value[0] in _ROW_OPERATIONS
    )


def _describe_micro(micro_op: Sequence[Any]) -> str:
    function, key, *rest = micro_op
    value = rest[0] if rest else None
    if function in _ROW_OPERATIONS:
        return f"{function} {_compact(key)}" + (f" to {_compact(value)}" if function == "move" else "")
    if function == "r":
        return f"read {_compact(key)}" + ("" if value is None else f" → {_compact(value)}")
    return f"{'write' if function == 'w' else function} {_compact(value)} to {_compact(key)}"


def describe_outcome(call: Call) -> str:
    """Describe an outcome, such as "ok, log index 17" or "info, timed out"."""
    completion = call.completion
    if completion is None:
        return "info, never completed"
    index = f"log index {completion.witness}" if completion.witness is not None else ""
    return ", ".join(part for part in (completion.type, index, shorten(completion.error or "")) if part)


def target(planned: str, *, leaders: bool) -> str:
    """Name a fault's target. In a system without leaders, a fault planned for the leader hits any one node."""
    return planned if leaders else re.sub(r"(?<![^ -])(leader|follower)$", "one", planned)


def describe_nemesis(op: Op, *, leaders: bool = True) -> str:
    """Describe a nemesis operation, such as "partition: inject isolate-leader on cp-aws-1; held back 812
    bytes"."""
    value = op.value if isinstance(op.value, dict) else {"summary": compact(op.value)}
    where = f" on {', '.join(map(str, value['nodes']))}" if value.get("nodes") else ""
    summary = f"; {value['summary']}" if value.get("summary") else ""
    target_name = target(str(value.get("target", "")), leaders=leaders)
    return f"{op.f}: {value.get('action', '')} {target_name}{where}{summary}"


def describe_event(event: dict[str, Any]) -> str:
    """Describe an event of a node's log (docs/reference/event-log.md), such as "voted for cp-aws-1 in term 3"."""
    try:
        return shorten(_SENTENCES[event["event"]](event))
    except (KeyError, TypeError, ValueError, IndexError):
        return compact(
            {key: value for key, value in event.items() if key not in ("v", "node", "seq", "time_ns")}
        )


def _vote(event: dict[str, Any]) -> str:
    return f"its vote for {event['voted_for']}" if event["voted_for"] else "no vote"


def _appended(event: dict[str, Any]) -> str:
    first, *_ = event["entries"][0]
    last, term, *_ = event["entries"][-1]
    what = f"entry {last}" if first == last else f"entries {first} to {last}"
    how = "read back" if event.get("recovered") else "appended"
    return f"{how} {what} of term {term}"


def _applied(event: dict[str, Any]) -> str:
    outcome = "" if event["outcome"] in ("applied", "none") else f": {event['outcome']}"
    what = command(event) or f"{event['kind']} {event['command']}".strip()
    return f"applied entry {event['index']} of term {event['term']} ({what}){outcome}"


def command(event: dict[str, Any]) -> str:
    """Describe the command in an "apply" event, such as "append 5 to k0". Return "" if it is not a client's command."""
    try:
        request = json.loads(event["command"])
        return f"{request['op']} {request['value']} to {request['key']}"
    except (KeyError, TypeError, ValueError):
        return ""


_SENTENCES: dict[str, Callable[[dict[str, Any]], str]] = {
    "boot": lambda event: (
        f"started (boot {event['boot']}) in term {event['term']} with {_vote(event)}, "
        + (f"a snapshot of the state after entry {event['base_index']}, " if event.get("base_index") else "")
        + (f"and a log up to entry {event['last_index']}" if event["last_index"] else "and an empty log")
    ),
    "message": lambda event: f"to {event['to']}: {event['text']}",
    "term": lambda event: f"entered term {event['term']}",
    "vote": lambda event: f"voted for {event['for']} in term {event['term']}",
    "role": lambda event: f"became {event['role']} in term {event['term']}",
    "append": _appended,
    "truncate": lambda event: f"DELETED its log from entry {event['from_index']} on",
    "commit": lambda event: f"committed up to entry {event['index']} as {event['role']}",
    "snapshot": lambda event: (
        f"{'restored' if event['restored'] else 'took'} a snapshot of the state after entry {event['index']}"
    ),
    "apply": _applied,
    "anomaly": lambda event: event["message"],  # not in event logs
}


def headline(validity: Validity, verdicts: Sequence[Verdict], covered: str, status: str) -> str:
    """Summarise a run that has no anomaly in one sentence.

    covered: what the run has tested, for the sentence about a pass
    status:  the status from run.json, such as "crashed: REASON", for a run that has no verdicts
    """
    decisive_verdicts = [verdict for verdict in verdicts if verdict.valid is validity]
    if not verdicts:
        crash = status.partition(CRASHED)[2]
        return f"The run was not judged: {crash or 'it is not finished'}."
    if validity is Validity.YES:
        return f"No contradiction found: {_all_say_yes(len(verdicts))} over {covered}."
    others = (
        f" (and {count(len(decisive_verdicts) - 1, 'other checker')})" if len(decisive_verdicts) > 1 else ""
    )
    first = decisive_verdicts[0]
    problem = (
        "could not decide" if validity is Validity.UNKNOWN else "shows nothing: it could not have failed"
    )
    return f"{first.name}{others} {problem}: {first_sentence(first.summary)}"


def _all_say_yes(how_many: int) -> str:
    return "the one checker says yes" if how_many == 1 else f"all {how_many} checkers say yes"


def first_sentence(text: str) -> str:
    """Return a text up to its first full stop."""
    head, stop, _ = text.partition(". ")
    return head + stop.strip()


def reproduction(meta: dict[str, Any]) -> tuple[str, str]:
    """Return the command that repeats the run, and whether it gives the same result every time."""
    if "model" in meta:  # a history of any system, which was judged
        return str(meta["command"]), "judges the same history again"
    cluster = str(plan_of(meta).get("cluster", "local"))
    expect = "the same every time" if cluster in ("simulator", "sim") else "may take several tries"
    return str(meta.get("command") or "(the command was not recorded)"), f"{expect} ({cluster})"


def plan_of(meta: dict[str, Any]) -> dict[str, Any]:
    """Return the recorded plan; empty if there is none."""
    plan = meta.get("plan")
    return plan if isinstance(plan, dict) else {}
