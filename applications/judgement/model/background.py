"""What changes in the stores without being the work of a request."""

from __future__ import annotations

from crosswind.applications.explore.profile.background import IdleTraffic
from crosswind.applications.judgement.actions import Action
from crosswind.applications.judgement.experiments import IDLE_S, Idle, Observation, Polling
from crosswind.applications.judgement.model.lessons import Cause, Excluded, Lesson, Sequences
from crosswind.applications.results.result import Message
from crosswind.applications.stores import Masks, Snapshot, View, differences
from crosswind.applications.stores.noise import Noise, patterns_of


class Background:
    """The work of timers, buffers and chance on one cluster. What one case has shown of it serves all.

    noise:     all that they were seen to change. timed: the part of it that needs no request
    idle:      the messages that were seen while no action was running
    labels:    those of the writes of timers and buffers
    sequences: the columns that go on counting despite resets and restarts
    watched:   the starts from which the idle application was watched, each with the action that had run before
    has_timers: whether the traffic has shown a timer
    """

    def __init__(self) -> None:
        self.noise = Noise()
        self.timed = Noise()
        self.idle: list[Message] = []
        self.labels: set[str] = set()
        self.sequences: set[tuple[str, str]] = set()
        self.watched: set[tuple[Snapshot | None, Action | None]] = set()
        self.has_timers = False

    def fit(self, entry: Observation | Lesson) -> None:
        match entry:
            case Observation(experiment=Idle() as idle):
                self._fit_idle(idle, entry)
            case Observation(polling=Polling(has_timers=True)):
                self.has_timers = True
            case Excluded(cause, patterns, labels):
                self.labels |= labels
                if cause is Cause.BUFFER:
                    self.noise.add_flushed(patterns)
                else:
                    self.noise.add(patterns)
                if cause is Cause.TIMER:
                    self.timed.add(patterns)
            case Sequences(columns):
                self.sequences |= columns

    def _fit_idle(self, idle: Idle, seen: Observation) -> None:
        self.watched |= {(idle.start, idle.after), (idle.start, None)}
        masks = Masks()
        for moment in seen.timeline:
            for change in differences(masks.view(moment.state), View()):
                self.noise.add(patterns_of(change))
                self.timed.add(patterns_of(change))
        self.labels |= {message.label for message in seen.messages}
        self.idle += seen.messages if idle.is_first else IdleTraffic(seen.messages, IDLE_S).ticks
