"""Texts that the terminal and the page share."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Sequence
from typing import Any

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
_OF_ROWS = ("insert", "delete", "move")
_MICRO_OPERATIONS = 8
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
    if ns >= 99_950_000_000:
        minutes, seconds = divmod(round(ns / 1e9), 60)
        return f"{minutes} min {seconds:02d} s"
    for unit, size in (("s", 10**9), ("ms", 10**6)):
        if ns >= 0.9995 * size:
            value = ns / size
            return f"{value:.{2 if value < 9.995 else 1 if value < 99.95 else 0}f} {unit}"
    return f"{ns / 1000:.0f} µs"


def tick_duration(ns: int) -> str:
    """Format a round duration, such as "200 ms"."""
    unit, size = next((u, s) for u, s in (("s", 10**9), ("ms", 10**6), ("µs", 10**3), ("ns", 1)) if ns >= s)
    return f"{ns // size:,} {unit}"


def visible(text: str) -> str:
    """Return a text on one line and without secrets. Control characters and marks that change the text's direction
    are written as escapes, such as \\u202e."""
    text = hide(text)
    if text.isprintable():
        return text
    text = " ".join(text.split())
    return "".join(c if c.isprintable() else f"\\x{ord(c):02x}" if ord(c) < 256 else _escape(c) for c in text)


def _escape(character: str) -> str:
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
        left_out = len(value) - 2 * _LIST_EDGE
        if left_out <= 1:
            return f"[{_items(value)}]"
        return f"[{_items(value[:_LIST_EDGE])}, … {left_out:,} more …, {_items(value[-_LIST_EDGE:])}]"
    if isinstance(value, (dict, set, frozenset)):
        items = (
            [f"{key}: {_compact(item)}" for key, item in value.items()]
            if isinstance(value, dict)
            else sorted(map(_compact, value))
        )
        return f"{{{', '.join(items)}}}"
    return json.dumps(value, ensure_ascii=False)


def _items(values: Sequence[Any]) -> str:
    if set(map(type, values)) == {int}:  # most lists are; this is several times faster
        return repr(list(values))[1:-1]
    return ", ".join(map(_compact, values))


def shorten(text: str, most: int = _TEXT_LIMIT) -> str:
    """Return a text on one line and without secrets, cut to `most` characters."""
    text = visible(_start(text, 2 * most))
    return text if len(text) <= most else f"{text[: most - 1]}…"


def _start(text: str, most: int) -> str:
    """Return the first `most` characters of a text. Secrets are hidden before the cut, so no part of one shows."""
    return text if len(text) <= most else hide(text[: most + _LONGEST_SECRET])[:most]


def without_middle(text: str, most: int) -> str:
    """Return a text on one line. If it is longer than `most` characters, replace its middle with an ellipsis."""
    text = visible(text)
    half = (most - 1) // 2
    return text if len(text) <= most else f"{text[: most - 1 - half]}…{text[-half:]}"


def readable(message: str) -> str:
    """Shorten the long values in a checker's message, so that the words around them stay visible."""
    message = _LONG_WORD.sub(
        lambda found: f"{found[0][:40]}… {len(found[0]) - 60:,} characters …{found[0][-20:]}", hide(message)
    )
    if len(message) > _MESSAGE_LIMIT:
        half = _MESSAGE_LIMIT // 2
        message = f"{message[:half]} … {len(message) - 2 * half:,} characters … {message[-half:]}"
    return visible(message)


def describe_call(call: Call, most: int = _TEXT_LIMIT, *, own: bool = False) -> str:
    """Describe an operation, such as "append 41 to k3" or "read k3 → [40, 41]".

    own: whether the operation belongs to a user-defined workload
    """
    return shorten(_own(call, most) if own else _described(call), most)


def _own(call: Call, most: int) -> str:
    """Describe a user-defined operation, such as "pay 17 → true". Its completion's value may be [argument, result]."""
    f = call.invoke.f
    asked = call.invoke.value
    done = call.completion
    said = f if asked is None else f"{f} {_compact(asked)}"
    if done is None or done.type != "ok" or done.value == asked:
        return said
    paired = asked is not None and isinstance(done.value, list) and len(done.value) == 2
    return f"{shorten(said, most * 2 // 3)} → {_compact(done.value[1] if paired else done.value)}"


def _described(call: Call) -> str:
    f = call.invoke.f
    asked = call.invoke.value
    done = call.completion
    if isinstance(asked, list) and asked and isinstance(asked[0], list) and all(map(_is_micro, asked)):
        answered = done.value if done is not None and call.type == "ok" and done.value else asked
        return "; ".join(map(_micro, answered[:_MICRO_OPERATIONS])) + (
            f"; … {len(answered) - _MICRO_OPERATIONS} more" if len(answered) > _MICRO_OPERATIONS else ""
        )
    answered = done.value if done is not None and call.type == "ok" and done.value != asked else None
    if (
        not isinstance(asked, list)
        or len(asked) != 2
        or _is_of_log(asked)
        or (f == "cas" and not isinstance(asked[1], list))
    ):
        if f == "cas" and isinstance(asked, list) and len(asked) == 2:
            return f"cas from {_compact(asked[0])} to {_compact(asked[1])}"
        said = f if asked is None else f"{f} {_compact(asked)}"
        return said + ("" if answered is None else f" → {_compact(answered)}")
    key, argument = asked
    if isinstance(answered, list) and len(answered) == 2 and answered[0] == key:
        answered = answered[1]
    if f == "read":
        return f"read {_compact(key)}" + (f" → {_around_repeat(answered)}" if call.type == "ok" else "")
    if f == "delete" and argument is None:
        said = f"delete {_compact(key)}"
    elif f == "cas" and isinstance(argument, list) and len(argument) == 2:
        said = f"cas {_compact(key)} from {_compact(argument[0])} to {_compact(argument[1])}"
    else:
        said = f"{f} {_compact(argument)} to {_compact(key)}"
    return said + ("" if answered is None else f" → {_compact(answered)}")


def _around_repeat(read: Any) -> str:
    """Describe a read's result. If a long list has a duplicate, shorten it so that both copies stay visible."""
    if isinstance(read, list) and len(read) > _LONG_READ:
        seen: dict[int | str, int] = {}
        for at, element in enumerate(read):
            if isinstance(element, int | str) and (first := seen.setdefault(element, at)) != at:
                twice = f"{_compact(element)},{' …' if at > first + 1 else ''} {_compact(element)}"
                return f"[{'… ' if first else ''}{twice}{', …' if read[at + 1 :] else ''}] ({len(read):,} in all)"
    return _compact(read)


def _is_of_log(asked: list[Any]) -> bool:
    """Return whether an operation's value is a list of sends and polls of a log workload.

    Without this check, a list of two such items would be mistaken for [key, argument].
    """
    return all(isinstance(micro, list) and micro[:1] in (["send"], ["poll"]) for micro in asked)


def _is_micro(one: Any) -> bool:
    return is_transaction([one]) or (isinstance(one, list) and len(one) == 3 and one[0] in _OF_ROWS)


def _micro(one: Sequence[Any]) -> str:
    f, key, *rest = one
    if f in _OF_ROWS:
        return f"{f} {_compact(key)}" + (f" to {_compact(rest[0])}" if f == "move" else "")
    if f == "r":
        return f"read {_compact(key)}" + (f" → {_compact(rest[0])}" if rest and rest[0] is not None else "")
    return f"{'write' if f == 'w' else f} {_compact(rest[0] if rest else None)} to {_compact(key)}"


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
    hit = target(str(value.get("target", "")), leaders=leaders)
    return f"{op.f}: {value.get('action', '')} {hit}{where}{summary}"


def describe_event(event: dict[str, Any]) -> str:
    """Describe an event of a node's log (docs/event-log.md), such as "voted for cp-aws-1 in term 3"."""
    try:
        return shorten(_SENTENCES[event["event"]](event))
    except (KeyError, TypeError, ValueError, IndexError):
        return compact(
            {key: value for key, value in event.items() if key not in ("v", "node", "seq", "time_ns")}
        )


def _vote(event: dict[str, Any]) -> str:
    return f"its vote for {event['voted_for']}" if event["voted_for"] else "no vote"


def _appended(event: dict[str, Any]) -> str:
    (first, *_) = event["entries"][0]
    (last, term, *_) = event["entries"][-1]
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
        said = json.loads(event["command"])
        return f"{said['op']} {said['value']} to {said['key']}"
    except (KeyError, TypeError, ValueError):
        return ""


_SENTENCES: dict[str, Callable[[dict[str, Any]], str]] = {
    "boot": lambda e: (
        f"started (boot {e['boot']}) in term {e['term']} with {_vote(e)}, "
        + (f"a snapshot of the state after entry {e['base_index']}, " if e.get("base_index") else "")
        + (f"and a log up to entry {e['last_index']}" if e["last_index"] else "and an empty log")
    ),
    "term": lambda e: f"entered term {e['term']}",
    "vote": lambda e: f"voted for {e['for']} in term {e['term']}",
    "role": lambda e: f"became {e['role']} in term {e['term']}",
    "append": _appended,
    "truncate": lambda e: f"DELETED its log from entry {e['from_index']} on",
    "commit": lambda e: f"committed up to entry {e['index']} as {e['role']}",
    "snapshot": lambda e: (
        f"{'restored' if e['restored'] else 'took'} a snapshot of the state after entry {e['index']}"
    ),
    "apply": _applied,
    "anomaly": lambda e: e["message"],  # not in event logs
}


def headline(validity: Validity, verdicts: Sequence[Verdict], covered: str, status: str) -> str:
    """Summarise a run that has no anomaly in one sentence. covered: describes what the run tested; used if it passed"""
    decisive = [verdict for verdict in verdicts if verdict.valid is validity]
    if not verdicts:
        crashed = status.partition("crashed: ")[2]
        return f"The run was not judged: {crashed or 'it is not finished'}."
    if validity is Validity.YES:
        return f"No contradiction found: {_all(len(verdicts))} over {covered}."
    others = f" (and {count(len(decisive) - 1, 'other checker')})" if len(decisive) > 1 else ""
    first = decisive[0]
    could_not = (
        "could not decide" if validity is Validity.UNKNOWN else "shows nothing: it could not have failed"
    )
    return f"{first.name}{others} {could_not}: {first_sentence(first.summary)}"


def _all(how_many: int) -> str:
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
