"""Adds the cases for what production does to those of an app.toml, and says which of them it has not asked for."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial

from crosswind.applications.appfile.file import AppFile, role_and_port
from crosswind.applications.appfile.histories import History, Label
from crosswind.applications.judgement.actions import Action, Case
from crosswind.applications.judgement.model.habits import Habits
from crosswind.applications.judgement.model.lessons import Steps
from crosswind.applications.judgement.production.deliveries import redeliveries, reorderings, repeated_jobs
from crosswind.applications.judgement.production.instances import across_instances, spread
from crosswind.applications.judgement.production.scripts import Agenda, Rehearsal
from crosswind.applications.judgement.production.tasks import Tasks
from crosswind.applications.judgement.production.timers import timer_races
from crosswind.applications.results.finding import Rule
from crosswind.applications.results.judgement import Judgement
from crosswind.applications.results.result import BLIND_SPOTS
from crosswind.harness.errors import PlanError
from crosswind.harness.scripted.schedule import TIMER_S


class Production:
    """The settings `deliveries`, `any_order`, `instances`, `timers` and `tasks` of one search."""

    _history: History

    def __init__(self, file: AppFile, tasks: Sequence[Action]) -> None:
        self._file = file
        self._tasks = tasks
        entries = dict.fromkeys(role_and_port(entry)[0] for entry in file.entries)
        self._doubled_entries = [role for role in entries if role in file.doubled]
        # A Compose file may have had its replicas long before Crosswind tried them, so they alone ask for nothing.
        self._replicas_declaration = "replicas = true" if file.compose and not file.replicas else ""
        self._result: Judgement | None = None
        # The cases of commands are listed before the search has a result.
        self._early_notes: list[str] = []

    def report_to(self, result: Judgement) -> None:
        self._result = result
        result.note_untried(*self._early_notes)

    def _note_untried(self, sentence: str) -> None:
        if self._result:
            self._result.note_untried(sentence)
        else:
            self._early_notes.append(sentence)

    def _note_gap(self, sentence: str) -> None:
        assert self._result
        self._result.account.leave_out(BLIND_SPOTS, sentence, sentence)

    def extend(self, history: History, cases: Sequence[Case]) -> list[Case]:
        """Return the cases with those of production. What the user has asked for comes first. Raises PlanError."""
        if not history.labels:
            return list(cases)
        self._history = history
        if self._doubled_entries:
            cases = list(self._on_two_instances(cases))
        tasks = Tasks(self._tasks, lambda bench: bench.follow(history.events), self._note_untried)
        rehearsals = [*self._instances(), *self._deliveries(), *self._jobs(), *self._timers()]
        if history.direct_writes:
            self._note_untried(
                f"what the recorded command wrote to {', '.join(history.direct_writes)} directly;"
                ' if production runs that too, name it as in tasks.cleanup = "COMMAND"'
            )
        return [*rehearsals, *tasks.races(history.partners), *cases]

    def _on_two_instances(self, cases: Sequence[Case]) -> Iterator[Case]:
        """Move each race to two instances. If that is not asked for, keep the race, and add a copy."""
        for case in cases:
            if len(case.actions) < 2:
                yield case
            elif self._replicas_declaration:
                yield case
                variant = f"{case.variant} on two instances".strip()
                copy = replace(case, variant=variant, declaration=self._replicas_declaration)
                yield across_instances(copy, self._note_untried)
            else:
                yield across_instances(case, self._note_gap)

    def _rehearsal(
        self,
        title: str,
        rule: Rule,
        plan: Callable[[Habits], Steps[Agenda]],
        declaration: str = "",
    ) -> Rehearsal:
        return Rehearsal(
            (),
            sessions=self._history.sessions,
            variant=title,
            rule=rule,
            plan=plan,
            declaration=declaration,
        )

    def _instances(self) -> Iterator[Rehearsal]:
        def plan(habits: Habits) -> Steps[Agenda]:
            events = yield from self._history.events(habits)
            return (yield from spread(habits, self._history.replays(events), self._doubled_entries[0]))

        file = self._file
        if self._doubled_entries:
            yield self._rehearsal("two instances", Rule.INSTANCES, plan, self._replicas_declaration)
            if not self._replicas_declaration:
                self._note_untried("races within one instance; run again with --instances 1")
        elif file.doubled and file.entries:
            self._note_untried(
                f"requests on a second instance, since they go to {next(iter(file.entries))}, which runs once;"
                " double that too, or choose another `entry`"
            )
        elif file.replicas is False:
            self._note_untried("a second instance; set replicas = true")
        elif file.services and not file.doubled:
            self._note_untried("a second instance; use --instances 2")

    def _deliveries(self) -> Iterator[Rehearsal]:
        file = self._file
        declared = self._named("deliveries", [name for name in file.deliveries if name not in self._workers])
        unordered = self._named("any_order", file.any_order)
        if len(unordered) == 1:
            raise PlanError(f"{file.path}: any_order: only one such request was sent; an order needs two")
        if unordered:
            yield self._rehearsal("another order", Rule.REORDERING, partial(self._reorder, unordered))
        elif len(declared) > 1:
            self._note_untried("deliveries in another order; set any_order = true")

        suspected = [
            label for label in self._history.labels if label.seems_delivered and label not in declared
        ]
        for labels, is_declared in ((declared, True), (suspected, False)):
            for route in dict.fromkeys(label.route for label in labels):
                same = [label for label in labels if label.route == route]
                plan = partial(self._redeliver, same, is_declared=is_declared)
                title = f"{route}, delivered again" if is_declared else f"{route}, sent again"
                yield self._rehearsal(
                    title, Rule.REDELIVERY, plan, "" if is_declared else self._declaring(route)
                )
        if not (declared or suspected):
            self._note_untried(
                'a second delivery of any request; name webhooks as in deliveries = ["POST /hook"]'
            )

    @property
    def _workers(self) -> list[str]:
        # With Compose, `port` is the published one, which a service with replicas often lacks.
        file = self._file
        return [name for name, service in file.services.items() if not (service.port or name in file.entries)]

    def _declaring(self, name: str) -> str:
        return f"deliveries = {json.dumps([*self._file.deliveries, name])}"

    def _named(self, key: str, patterns: Sequence[str]) -> list[Label]:
        """Return the requests that a key names, in their order. Raises PlanError for a name that fits none."""
        labels = self._history.labels
        named = set[Label]()
        for pattern in patterns:
            regex = re.compile(".*".join(map(re.escape, pattern.split("*"))))
            matches = {
                label for label in labels if label.was_accepted and any(map(regex.fullmatch, label.names))
            }
            if not matches:
                routes = dict.fromkeys(label.route for label in labels if label.was_accepted)
                choices = [*routes, *self._workers] if key == "deliveries" else routes
                raise PlanError(
                    f"{self._file.path}: {key}: no request that succeeded is called {pattern!r};"
                    f" choose from: {', '.join(choices) or 'none'}"
                )
            named |= matches
        return [label for label in labels if label in named]

    def _redeliver(self, labels: Sequence[Label], habits: Habits, *, is_declared: bool) -> Steps[Agenda]:
        events = yield from self._history.events(habits)
        deliveries = [events[label.index] for label in labels]
        if not any(event.work for event in deliveries):
            return Agenda(
                gaps=[f"{labels[0].route} changes nothing; send an event that the application acts on"]
            )
        return redeliveries(
            deliveries, events, has_second=bool(self._doubled_entries), may_restart=is_declared
        )

    def _reorder(self, labels: Sequence[Label], habits: Habits) -> Steps[Agenda]:
        events = yield from self._history.events(habits)
        deliveries = [events[label.index] for label in labels]
        if not any(event.work for event in deliveries):
            return Agenda(
                gaps=["no request of any_order changes anything; send events that the application acts on"]
            )
        return reorderings(deliveries, events)

    def _jobs(self) -> Iterator[Rehearsal]:
        def plan(worker: str, habits: Habits) -> Steps[Agenda]:
            events = yield from self._history.events(habits)
            producers = [event for event in events if worker in event.writers and event.work]
            if not producers:
                return Agenda(gaps=[f"no request has given {worker} a job; send one that does"])
            return repeated_jobs(producers, events, worker)

        has_broker = any(store.store in ("redis", "rabbitmq") for store in self._file.stores.values())
        for worker in self._workers:
            rehearsal = partial(
                self._rehearsal, f"the jobs of {worker}", Rule.REDELIVERY, partial(plan, worker)
            )
            if worker in self._file.deliveries:
                yield rehearsal()
            elif worker in self._history.acknowledgers:
                yield rehearsal(self._declaring(worker))
            elif has_broker:
                self._note_untried(f"a job that {worker} gets twice; set {self._declaring(worker)}")

    def _timers(self) -> Iterator[Rehearsal]:
        setting = self._file.timers

        def plan(habits: Habits) -> Steps[Agenda]:
            events = yield from self._history.events(habits)
            within_s = TIMER_S if setting is None or setting is True else setting + 0.5
            agenda = yield from timer_races(
                habits, events, self._tasks, within_s, has_second=bool(self._doubled_entries)
            )
            if setting and not agenda.variations:
                agenda.gaps.append(
                    f"no timer used the data of a request within {within_s:g} s; let it fire more often"
                )
            return agenda

        if setting:
            yield self._rehearsal("timers", Rule.TIMER, plan)
        elif setting is None and self._file.doubled:
            yield self._rehearsal("timers", Rule.TIMER, plan, self._replicas_declaration)
