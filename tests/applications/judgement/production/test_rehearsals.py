"""The pure parts of rehearsals, on an application that is a function."""

from dataclasses import replace
from itertools import count, permutations
from unittest.mock import Mock

import pytest

from crosswind.applications.explore.search.options import Options
from crosswind.applications.judgement import experiments as do
from crosswind.applications.judgement.actions import Action, Answer, Reply, Rules
from crosswind.applications.judgement.production.deliveries import redeliveries, reorderings, repeated_jobs
from crosswind.applications.judgement.production.instances import Replay
from crosswind.applications.judgement.production.judging import Judge, Unplayable
from crosswind.applications.judgement.production.playing import Played
from crosswind.applications.judgement.production.rule import Yardstick
from crosswind.applications.judgement.production.scripts import Event, Rehearsal
from crosswind.applications.judgement.production.tasks import Tasks
from crosswind.applications.judgement.session import Session
from crosswind.applications.judgement.settings import Settings
from crosswind.applications.results.finding import Rule
from crosswind.applications.stores import Change, Masks, Snapshot
from crosswind.applications.stores.noise import Noise


class Fake:
    """Stands in for the executor. handle: gets {key: row}, its memory and an event, and may return a status"""

    def __init__(self, handle, store="postgres"):
        self.handle = handle
        self.store = store
        self.rows = {}
        self.memory = set()

    def state(self):
        return tuple(Change("things", key, None, dict(row), self.store) for key, row in self.rows.items())

    def perform(self, experiment):
        replies = ()
        match experiment:
            case do.Reset(snapshot) | do.Restore(snapshot):
                self.rows = {change.key: dict(change.new) for change in snapshot.state}
            case do.Send(action):
                status = self.handle(self.rows, self.memory, action.name) or "200"
                replies = (Reply(Answer.SUCCESS if status == "200" else Answer.ERROR, status),)
        if isinstance(experiment, do.Restart) or (isinstance(experiment, do.Reset) and experiment.roles):
            self.memory.clear()
        return do.Observation(experiment, replies=replies, state=self.state())

    def record(self, names):
        events = []
        for number, name in enumerate(names, 1):
            action = Action(name, None)
            before = Snapshot((), self.state())
            after = Snapshot((), self.perform(do.Send(action)).state)
            work = Masks().view(tuple(change for change in after.state if change not in before.state))
            events.append(Event(action, number, "200", before, after, list(work)))
        return events

    def failures(self, rule, agenda):
        """Return {the name of a variation that differs: whether it is only to review}."""
        session = Session(self, Settings.of(Rules(), Options(seed=0)))
        session.append(do.Observation(do.Start(), layout=do.Layout(programs=("api",))))
        judge = Judge(session.model, Rehearsal((), rule=rule, plan=None))
        failures = {}
        for variation in agenda.variations:
            judged, is_certain = session.run(judge.confirm(variation, session.run(judge.attempt(variation))))
            assert is_certain
            if judged.match.differences:
                failures[variation.name] = not judged.match.suspects
        return failures


def repeated(handle, names="a"):
    fake = Fake(handle)
    events = fake.record(names)
    return fake.failures(Rule.REDELIVERY, redeliveries(events, events, has_second=False, may_restart=True))


def reordered(handle, store="postgres"):
    fake = Fake(handle, store)
    events = fake.record("abc")
    return fake.failures(Rule.REORDERING, reorderings(events, events))


def append(rows, _, name):
    number = str(len(rows) + 1)
    rows[number] = {"id": number, "name": name}


def overwrite(rows, _, name):
    rows["one"] = {"name": name}


def keep_newest(rows, _, name):
    rows["one"] = {"name": max(name, rows.get("one", {}).get("name", ""))}


def test_a_second_row_is_found():
    assert repeated(append)["a (request 1) is delivered twice"] is False


def test_an_overwrite_shows_only_after_a_later_delivery():
    assert list(repeated(overwrite, "ab")) == ["a (request 1) is delivered again after b (request 2)"]


def test_a_version_check_passes_both_rules():
    assert not repeated(keep_newest, "abc")
    assert not reordered(keep_newest)


def test_ids_in_memory_are_lost_in_a_restart():
    def handle(rows, memory, name):
        if name not in memory:
            append(rows, memory, name)
        memory.add(name)

    assert list(repeated(handle)) == ["a (request 1) is delivered again after a restart"]


def test_a_value_that_is_made_anew_behind_its_mask_is_to_review():
    serials = count()

    def handle(rows, _, name):
        rows[name] = {"licence": str(next(serials))}

    assert repeated(handle) == {"a (request 1) is delivered twice": True}


@pytest.mark.parametrize(("status", "reviews"), [("409", set()), ("500", {True})])
def test_a_second_delivery_may_be_refused_but_should_not_fail(status, reviews):
    def handle(rows, memory, name):
        return status if rows else append(rows, memory, name)

    assert set(repeated(handle).values()) == reviews


def test_a_delivery_whose_signature_has_expired_is_no_pass():
    calls = count()
    with pytest.raises(Unplayable, match="answered 401 in place of 200"):
        repeated(lambda *arguments: "401" if next(calls) else append(*arguments))


def test_the_last_writer_must_not_win():
    assert "b (request 2) overtakes a (request 1)" in reordered(overwrite)


@pytest.mark.parametrize(("status", "is_found"), [("409", False), ("200", True)])
def test_an_early_event_may_be_refused_but_not_dropped(status, is_found):
    def handle(rows, memory, name):
        return append(rows, memory, name) if len(rows) == "abc".index(name) else status

    assert bool(reordered(handle)) is is_found


def test_the_ids_of_sqlite_may_follow_the_order_of_arrival():
    assert not reordered(append, "sqlite")


def test_each_order_of_four_deliveries_is_tried_once():
    events = Fake(overwrite).record("abcd")
    orders = [(1, 2, 3, 4)]
    for variation in reorderings(events, events).variations:
        numbers = [move.event.number for move in variation.script.moves]
        orders.append((*range(1, min(numbers)), *numbers, *range(max(numbers) + 1, 5)))
    assert sorted(orders) == list(permutations((1, 2, 3, 4)))


def test_neighbours_with_one_row_are_swapped_first():
    first, second, third = Fake(append).record("abc")
    events = [first, second, replace(third, work=second.work)]
    assert reorderings(events, events).variations[0].name == "c (request 3) overtakes b (request 2)"


def test_a_job_comes_again_after_each_later_request_with_all_before_it():
    events = Fake(overwrite).record("abc")
    variations = repeated_jobs(events[:1], events, "worker").variations
    played = [[move.event.number for move in variation.script.moves[:-1]] for variation in variations]
    assert sorted(played) == [[1], [1, 2], [1, 2, 3]]


def test_each_distinct_read_surrounds_a_write_even_if_it_counts_its_views():
    write, *others = Fake(append).record("abcdefgh")
    reads = [replace(event, is_read=True, content=min(event.number, 7)) for event in others]
    assert len(Replay([write, *reads], restores=False).reads_of(write)) == 6


@pytest.mark.parametrize(("second", "differs"), [('{"id": 8}', True), ('{"id": 7, "known": true}', False)])
def test_a_second_reply_must_not_name_another_row(second, differs):
    state = (Change("orders", "7", None, {"id": "7"}),)
    replies = [("order", Reply(Answer.SUCCESS, "200", text)) for text in ('{"id": 7}', second)]
    yardstick = Yardstick(Rehearsal((), rule=Rule.REDELIVERY, plan=None), Rules(), Noise())
    match = yardstick.match(Played(replies, [state], state), Played(replies[:1], [state]))
    assert bool(match.differences) is differs


def test_a_task_races_itself_in_each_kind_of_its_work():
    events = Fake(overwrite).record("ab")
    work = {event.after: (Change(event.action.name, "1", None, {"id": "1"}),) for event in events}
    bench = Mock(rules=Rules(), noise=Noise())
    bench.run = lambda _, start: do.Run((Reply(Answer.SUCCESS),), work.get(start, ()))
    first, second, *_ = Tasks([Action("nightly", None)], lambda _: events, print).races([])
    assert {first.locate(bench).start, second.locate(bench).start} == work.keys()
