"""Connects the pure functions with the executor: it runs their experiments, keeps the log, and fits the model."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing
from typing import Protocol, TypeVar

from crosswind.applications.judgement.experiments import Experiment, Observation
from crosswind.applications.judgement.model.lessons import Lesson, Steps
from crosswind.applications.judgement.model.model import Entry, Model
from crosswind.applications.judgement.settings import Settings

T = TypeVar("T")


class Performer(Protocol):
    """The executor, or a stand-in that plays recorded observations."""

    def perform(self, experiment: Experiment) -> Observation: ...


class Session:
    """One log, and the model that is fitted from it.

    on_entry: gets each entry of the log. Rows hold secrets, and a search has many, so a session does not keep them
    """

    def __init__(
        self, executor: Performer, settings: Settings, on_entry: Callable[[Entry], None] = lambda entry: None
    ) -> None:
        self.model = Model(settings)
        self._executor = executor
        self._on_entry = on_entry

    def append(self, entry: Entry) -> None:
        """Add an entry to the log."""
        self._on_entry(entry)
        self.model.fit(entry)

    def run(self, steps: Steps[T]) -> T:
        """Run a pure function to its end, and return its result. An experiment's error is raised within it."""
        with closing(steps):
            try:
                need = next(steps)
                while True:
                    need = self._meet(need, steps)
            except StopIteration as end:
                result: T = end.value
                return result

    def _meet(self, need: Experiment | Lesson, steps: Steps[T]) -> Experiment | Lesson:
        """Do what a function has yielded, and return what it yields next."""
        if isinstance(need, Lesson):
            self.append(need)
            return next(steps)
        try:
            seen = self._executor.perform(need)
        except Exception as error:
            return steps.throw(error)
        self.append(seen)
        return steps.send(seen)
