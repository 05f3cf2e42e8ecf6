"""The sequence diagram of one run of a scenario."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from itertools import groupby

from markupsafe import Markup

from crosswind.reports import words
from crosswind.reports.exploration.result import DISK, Message
from crosswind.reports.page.svg import element

_ROW = 28
_TOP = 62
_LEFT = 150
_LANE = 340
_HEAD = 150
# How many exchanges are drawn before the fault and after it, and how many of one name.
_BEFORE = 40
_AFTER = 12
_REPEATS = 3
_EFFECTS = {
    "lose-request": "request lost",
    "lose-reply": "reply lost",
    "close": "closed instead",
    "close-idle": "arrives, then closed",
    "reset-idle": "arrives, then reset",
    "hang": "reply never arrives",
    "crash": "caller killed",
    "restart": "server killed",
    "late-reply": "reply comes late",
    "error-reply": "error instead",
    "kill": "killed",
    "power-off": "power lost",
    "io-error": "I/O error",
}


def diagram(messages: Sequence[Message], unit: str = "exchange", roles: Sequence[str] = ()) -> Markup:
    """Draw a line for each role and an arrow for each message. The fault's arrow ends in a cross.

    roles: those of the system. They get a line even if they had no message
    """
    hit = {it.exchange for it in messages if it.fault}
    messages = [it for it in messages if not it.routine or it.exchange in hit]
    if not messages:
        return element("p", f"No {unit} was seen.", class_="note")
    active = dict.fromkeys(role for it in messages for role in (it.source, it.target))
    ordered = sorted(active | dict.fromkeys(roles), key=lambda it: it != "client")
    lanes = {role: _LEFT + n * _LANE for n, role in enumerate(ordered)}
    asked = {it.exchange for it in messages if it.side == "request"}
    idle = _idle(messages) - hit
    shown = _chosen([it for it in messages if it.exchange not in idle], hit)
    rows: list[Markup] = []
    for visible, group in groupby(messages, key=lambda it: it.exchange in shown):
        if visible:
            for message in group:
                rows.append(_arrow(message, lanes, _TOP + len(rows) * _ROW, message.exchange in asked))
        elif folded := {it.exchange for it in group if it.side == "request" or it.exchange not in asked}:
            text = (
                f"{len(folded):,} idle poll{('s' if len(folded) > 1 else '')}"
                if folded <= idle
                else f"{len(folded):,} more"
            )
            rows.append(element("text", f"⋮ {text}", x=4, y=_TOP + len(rows) * _ROW))
    silent = [
        element("text", "no exchange", x=lanes[role] + 10, y=_TOP - 6, class_="label")
        for role in ordered
        if role not in active
    ]
    height = _TOP + len(rows) * _ROW
    heads = [
        element(
            "g",
            element("line", x1=x, x2=x, y1=30, y2=height),
            element("rect", x=x - _HEAD // 2, y=1, width=_HEAD, height=30, rx=6),
            element("text", words.shorten(role, 20), x=x, y=21),
            class_="role",
        )
        for role, x in lanes.items()
    ]
    width = max(lanes.values()) + _HEAD
    return element(
        "svg",
        *heads,
        *rows,
        *silent,
        width=width,
        height=height,
        class_="sequence",
        role="img",
        aria_label="Sequence diagram",
    )


def _idle(messages: Sequence[Message]) -> set[int]:
    """Return the exchanges that only repeat an earlier polling request.

    After a fault, the first repeat of each request is not returned, since it shows that polling continues.
    """
    idle = set()
    since_fault = None
    for message in messages:
        name = message.source, message.target, message.label
        if message.fault:
            since_fault = set[tuple[str, str, str]]()
        elif message.side == "reply":
            if message.is_repeat and (since_fault is None or name in since_fault):
                idle.add(message.exchange)
            if since_fault is not None:
                since_fault.add(name)
    return idle


def _chosen(messages: Sequence[Message], hit: set[int]) -> set[int]:
    """Return the exchanges to draw: those near the fault, without the many repeats of a poll."""
    names = {message.exchange: (message.source, message.target, message.label) for message in messages}
    counts: Counter[tuple[str, str, str]] = Counter()
    kept = []
    for exchange, name in names.items():
        counts[name] += 1
        if exchange in hit:
            counts.clear()  # a retry must show
        if counts[name] <= _REPEATS or name[1] == DISK:
            kept.append(exchange)
    middles = [n for n, exchange in enumerate(kept) if exchange in hit] or [_BEFORE]
    return {exchange for middle in middles for exchange in kept[max(0, middle - _BEFORE) : middle + _AFTER]}


def _arrow(message: Message, lanes: dict[str, int], y: int, asked: bool) -> Markup:
    start = lanes[message.source]
    end = lanes[message.target]
    text = message.label
    if message.side == "reply":
        start, end = end, start
        if asked and len(text) > 24:
            text = text.rpartition(" -> ")[2]
    elif message.side == "sent":
        text = "right after this message"
    when = f"{message.time_s:.3f} s"
    if message.protocol == DISK:
        when = str(message.exchange)
        text = text.removeprefix("before ")
    sign = 1 if end > start else -1
    parts = [
        element("title", message.label),
        element("text", when, x=4, y=y),
        element(
            "text",
            words.without_middle(text.replace("->", "→"), 44),
            x=start + 10 * sign,
            y=y - 6,
            text_anchor="start" if sign > 0 else "end",
            class_="label",
        ),
    ]
    is_cut = message.fault is not None and not message.fault.endswith("-idle")
    if message.fault:
        end -= 24 * sign * is_cut
        parts.insert(0, element("rect", x=0, y=y - 20, width="100%", height=_ROW, rx=4))
        effect = _EFFECTS.get(message.fault, message.fault)
        parts.append(element("text", effect, x=max(lanes.values()) + 12, y=y - 1))
    tip = (
        f"M{end - 5} {y - 5}l10 10m0-10l-10 10"
        if is_cut
        else f"M{end - 7 * sign} {y - 4}L{end} {y}l{-7 * sign} 4"
    )
    if message.side not in ("end", "sent"):
        parts += [element("line", x1=start, x2=end, y1=y, y2=y), element("path", d=tip)]
    return element("g", *parts, class_=message.side + (" broken" if message.fault else ""))
