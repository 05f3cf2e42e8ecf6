"""How long the work of each action goes on after its reply."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from itertools import pairwise

from crosswind.applications.judgement.actions import Action
from crosswind.applications.judgement.comparing.messages import late_writes, may_have_written
from crosswind.applications.judgement.experiments import Observation, Wait
from crosswind.applications.judgement.model.job_rows import JobRows
from crosswind.applications.judgement.model.lessons import (
    Awaited,
    CameOnce,
    Kind,
    LateKindsExamined,
    Lesson,
)
from crosswind.applications.stores import Difference, View, differences
from crosswind.applications.stores.noise import Noise


def kind_of(change: Difference) -> Kind:
    return change.table, change.columns


def changes_in(wait: Wait, seen: Observation) -> Iterator[tuple[View, View, float]]:
    """Yield the work before and after each change during a wait, and the pause before that change."""
    moments = [moment for index, moment in enumerate(seen.timeline) if moment.is_change or not index]
    for earlier, later in pairwise(moments):
        yield wait.work(earlier.state), wait.work(later.state), later.at_s - earlier.at_s


class Pace:
    """The late changes of runs without faults. One that turns out to be a timer's no longer counts.

    late_labels: for each action that has run, the labels of the writes that its reply did not wait for
    polled:      for each action, the polls that have seen its work
    awaited:     the actions whose late work was watched for longer than usual
    job_rows:    how the rows of finished jobs look
    """

    def __init__(self, noise: Noise, workers: Collection[str]) -> None:
        self.late_labels: dict[str, set[str]] = {}
        self.polled: dict[str, set[str]] = {}
        self.awaited: set[Action] = set()
        self.job_rows = JobRows()
        self._noise = noise
        self._workers = workers
        # By action, and by kind and whether it came unannounced: the longest pause before a change.
        self._pauses: dict[str, dict[tuple[Kind, bool], tuple[float, Difference]]] = defaultdict(dict)
        self._examined: set[Kind] = set()
        # By action: the late changes of a run whose work went on after a poll.
        self._polled_work: dict[str, list[Difference]] = {}

    def fit(self, entry: Observation | Lesson) -> None:
        match entry:
            case Observation(experiment=Wait() as wait) if wait.after:
                self._fit_pauses(wait, entry)
                self._fit_messages(wait.after, entry)
                self._fit_polls(wait, entry)
                earlier_views = [before for before, _, _ in changes_in(wait, entry)]
                self.job_rows.fit([*earlier_views, wait.work(entry.state)])
            case CameOnce(action, kinds):
                for kind in kinds:
                    self._pauses[action].pop((kind, True), None)
            case LateKindsExamined(kinds):
                self._examined |= kinds
            case Awaited(actions):
                self.awaited.update(actions)

    def _fit_pauses(self, wait: Wait, seen: Observation) -> None:
        pauses = self._pauses[wait.after]
        for before, after, pause_s in changes_in(wait, seen):
            # A job that waits in a store is changed or deleted by its worker, so the state shows that work is due.
            # So does a job that is running: its row has changed since the reply, and has changed again by the end.
            passing_rows = before - wait.work(seen.timeline[0].state) - wait.work(seen.state)
            has_running_job = any(row.kind == "insert" for row in passing_rows)
            is_unannounced = before <= after and not has_running_job
            for change in differences(after, before):
                key = kind_of(change), is_unannounced
                if key not in pauses or pauses[key][0] < pause_s or self._noise.hides(pauses[key][1]):
                    pauses[key] = pause_s, change

    def _fit_messages(self, action: str, seen: Observation) -> None:
        jobs = [message for message in seen.messages if message.source in self._workers]
        writes = [*late_writes(seen.messages), *filter(may_have_written, jobs)]
        self.late_labels.setdefault(action, set()).update(write.label for write in writes)

    def _fit_polls(self, wait: Wait, seen: Observation) -> None:
        if not seen.polling:
            return
        self.polled.setdefault(wait.after, set()).update(seen.polling.polls)
        if seen.polling.found_work:
            self._polled_work[wait.after] = [
                change for before, after, _ in changes_in(wait, seen) for change in differences(after, before)
            ]

    def queues_jobs(self, action: str) -> bool:
        """Tell whether the work of an action goes on after a poll. A flush that came after a poll is no such work."""
        return not all(map(self._noise.hides, self._polled_work.get(action, ())))

    def unexamined(self, action: str) -> list[Difference]:
        """Return a change for each kind of an action's unannounced work that no probe has examined."""
        return [
            change
            for (kind, is_unannounced), (_, change) in self._pauses.get(action, {}).items()
            if is_unannounced and kind not in self._examined and not self._noise.hides(change)
        ]

    def gap_s(self, actions: Iterable[str], *, only_unannounced: bool = False) -> float:
        """Return the longest pause within the late work of these actions, or 0 if they have none."""
        keys = {
            (kind, is_unannounced)
            for action in actions
            for (kind, is_unannounced), (_, change) in self._pauses.get(action, {}).items()
            if (is_unannounced or not only_unannounced) and not self._noise.hides(change)
        }
        # Another action may have met the same poll at a worse moment.
        pauses_s = (pauses[key][0] for pauses in self._pauses.values() for key in keys & pauses.keys())
        return max(pauses_s, default=0.0)
