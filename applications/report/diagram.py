"""The sequence diagram of one run of a scenario."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from itertools import groupby

from markupsafe import Markup

from crosswind.applications.results.result import DISK, Message
from crosswind.reports import words
from crosswind.reports.page.svg import element

_ROW_HEIGHT = 28
_TOP = 62
_LEFT = 150
_LANE_WIDTH = 340
_HEAD_WIDTH = 150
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
    # Routine messages, such as handshakes, are left out unless a fault hit them.
    hit_exchanges = {message.exchange for message in messages if message.fault}
    messages = [message for message in messages if not message.routine or message.exchange in hit_exchanges]
    if not messages:
        return element("p", f"No {unit} was seen.", class_="note")

    active_roles = dict.fromkeys(role for message in messages for role in (message.source, message.target))
    client_first = sorted(active_roles | dict.fromkeys(roles), key=lambda role: role != "client")
    # {role: the x of its line}
    lanes = {role: _LEFT + index * _LANE_WIDTH for index, role in enumerate(client_first)}
    rows = _rows(messages, lanes, hit_exchanges)
    silent_labels = [
        element("text", "no exchange", x=x + 10, y=_TOP - 6, class_="label")
        for role, x in lanes.items()
        if role not in active_roles
    ]
    height = _TOP + len(rows) * _ROW_HEIGHT
    heads = [
        element(
            "g",
            element("line", x1=x, x2=x, y1=30, y2=height),
            element("rect", x=x - _HEAD_WIDTH // 2, y=1, width=_HEAD_WIDTH, height=30, rx=6),
            element("text", words.shorten(role, 20), x=x, y=21),
            class_="role",
        )
        for role, x in lanes.items()
    ]
    width = max(lanes.values()) + _HEAD_WIDTH
    return element(
        "svg",
        *heads,
        *rows,
        *silent_labels,
        width=width,
        height=height,
        class_="sequence",
        role="img",
        aria_label="Sequence diagram",
    )


def _rows(messages: Sequence[Message], lanes: dict[str, int], hit_exchanges: set[int]) -> list[Markup]:
    """Draw an arrow for each message that is shown, and one line of text for each sequence of hidden messages."""
    with_request = {message.exchange for message in messages if message.side == "request"}
    idle_exchanges = _idle_polls(messages) - hit_exchanges
    other_messages = [message for message in messages if message.exchange not in idle_exchanges]
    shown_exchanges = _exchanges_to_draw(other_messages, hit_exchanges)

    rows: list[Markup] = []
    for is_shown, group in groupby(messages, key=lambda message: message.exchange in shown_exchanges):
        if is_shown:
            for message in group:
                y = _TOP + len(rows) * _ROW_HEIGHT
                rows.append(_arrow(message, lanes, y, has_request=message.exchange in with_request))
            continue
        # The two messages of a hidden exchange may fall into different groups. To count the exchange only once, count
        # it in the group of its request, if it has one.
        hidden = {
            message.exchange
            for message in group
            if message.side == "request" or message.exchange not in with_request
        }
        if not hidden:
            continue
        if hidden <= idle_exchanges:
            text = f"{len(hidden):,} idle poll{('s' if len(hidden) > 1 else '')}"
        else:
            text = f"{len(hidden):,} more"
        rows.append(element("text", f"⋮ {text}", x=4, y=_TOP + len(rows) * _ROW_HEIGHT))
    return rows


def _idle_polls(messages: Sequence[Message]) -> set[int]:
    """Return the exchanges that only repeat an earlier polling request.

    After a fault, the first repeat of each request is not returned, since it shows that polling continues.
    """
    idle_exchanges = set()
    seen_since_fault = None  # This stays None until a fault has hit.
    for message in messages:
        name = message.source, message.target, message.label
        if message.fault:
            seen_since_fault = set[tuple[str, str, str]]()
        elif message.side == "reply":
            if message.is_repeat and (seen_since_fault is None or name in seen_since_fault):
                idle_exchanges.add(message.exchange)
            if seen_since_fault is not None:
                seen_since_fault.add(name)
    return idle_exchanges


def _exchanges_to_draw(messages: Sequence[Message], hit_exchanges: set[int]) -> set[int]:
    """Return the exchanges to draw: those near the fault, without the many repeats of a poll."""
    names = {message.exchange: (message.source, message.target, message.label) for message in messages}
    counts: Counter[tuple[str, str, str]] = Counter()
    exchanges = []
    for exchange, name in names.items():
        counts[name] += 1
        if exchange in hit_exchanges:
            counts.clear()  # A retry after the fault must be shown.
        _, target, _ = name
        if counts[name] <= _REPEATS or target == DISK:
            exchanges.append(exchange)

    # Draw a window around each fault. Without a fault, the window begins at the first exchange.
    centers = [index for index, exchange in enumerate(exchanges) if exchange in hit_exchanges] or [_BEFORE]
    shown_exchanges = set()
    for center in centers:
        shown_exchanges.update(exchanges[max(0, center - _BEFORE) : center + _AFTER])
    return shown_exchanges


def _arrow(message: Message, lanes: dict[str, int], y: int, *, has_request: bool) -> Markup:
    """Draw one message as a row, with its time, its label, its arrow, and the effect of its fault."""
    start = lanes[message.source]
    end = lanes[message.target]
    text = message.label
    if message.side == "reply":
        start, end = end, start
        if has_request and len(text) > 24:
            # The request has its own arrow, so the outcome is enough here.
            _, _, text = text.rpartition(" -> ")
    elif message.side == "sent":
        # The side "sent" marks the moment after a message that gets no reply. No arrow is drawn for it.
        text = "right after this message"
    when = f"{message.time_s:.3f} s"
    if message.protocol == DISK:
        # An operation on the disk is labelled with its number instead of a time.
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

    # The arrow of a message that a fault has stopped ends early, in a cross. A fault such as "close-idle" comes after
    # the message, and does not stop it.
    is_cut = message.fault is not None and not message.fault.endswith("-idle")
    if message.fault:
        if is_cut:
            end -= 24 * sign
        parts.insert(0, element("rect", x=0, y=y - 20, width="100%", height=_ROW_HEIGHT, rx=4))
        effect = _EFFECTS.get(message.fault, message.fault)
        parts.append(element("text", effect, x=max(lanes.values()) + 12, y=y - 1))
    cross = f"M{end - 5} {y - 5}l10 10m0-10l-10 10"
    arrowhead = f"M{end - 7 * sign} {y - 4}L{end} {y}l{-7 * sign} 4"
    tip = cross if is_cut else arrowhead
    if message.side not in ("end", "sent"):
        parts += [element("line", x1=start, x2=end, y1=y, y2=y), element("path", d=tip)]
    return element("g", *parts, class_=message.side + (" broken" if message.fault else ""))
