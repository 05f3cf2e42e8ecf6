"""Recognises get-or-create in a recording: a client looks something up, finds nothing, and creates it.

A recording does not show why a client wrote. So a read counts only if it asked for what the write then creates,
and not if it merely listed what is there.
"""

from __future__ import annotations

import re
from dataclasses import replace

from crosswind.applications.appfile.credentials import Keyring
from crosswind.applications.appfile.recorder import Recorded, work
from crosswind.applications.judgement.actions import Answer, Case, LeftOut, Reply
from crosswind.applications.judgement.cases.bench import Bench
from crosswind.applications.judgement.cases.pairs import probe
from crosswind.applications.stores.masks import TIME, leaves, without_tokens
from crosswind.harness.scripted import App
from crosswind.reports.account import Effect

# A short number is more often the id of a parent, whose children the client lists.
_KEY = re.compile(r"[^\W\d]|.{5}")


def is_lookup(read: Recorded, write: Recorded) -> bool:
    """Tell whether a read has looked in vain for what a write then creates."""
    if work(read.changes) or write.status >= "400":
        return False
    last_segment = read.request.parts[-1]
    keys = (_possible_keys(read) | {last_segment}) & _possible_keys(write)
    if read.status == "404":
        return True
    if read.text is None or not keys or read.status >= "300":
        return False
    # A reply may repeat the question beside its empty result. A row that was found lies deeper in it.
    nested_values = {leaf for path, leaf in leaves(read.text) if "." in path}
    return not keys <= nested_values


def _possible_keys(recorded: Recorded) -> set[str]:
    request = recorded.request
    return {value for value in (*request.query.values(), *request.fields.values()) if _KEY.search(value)}


def get_or_create(read: Recorded, write: Recorded, keyring: Keyring, app: App) -> Reply:
    """Repeat the read, and the write if the read still finds nothing. To find and to create are the same success."""
    reply = keyring.replay(read, app)
    has_same_result = read.status == "404" or _plain(reply.text) == _plain(read.text or "")
    if reply.status == read.status and has_same_result:
        reply = keyring.replay(write, app)
    return Reply(Answer.SUCCESS, write.status) if reply.answer is Answer.SUCCESS else reply


def locate(race: Case, write: Recorded, bench: Bench) -> Case:
    """Return the race with its start state. Raises LeftOut unless a second get-or-create writes less than the first."""
    first = probe(bench, race.actions[0], write.before)
    if not first.works or probe(bench, race.actions[0], first.end).shape >= first.shape:
        raise LeftOut("the read does not tell whether the write is done", Effect.NONE)
    return replace(race, start=write.before)


def _plain(text: str) -> str:
    return without_tokens(TIME.sub("", text))
