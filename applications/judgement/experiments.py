"""What the executor can do to the application, and the observation that it returns for each experiment.

These are small steps. A control, a trial or a probe is a pure function that yields several of them.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum

from crosswind.applications.judgement.actions import Action, Case, Credentials, Reply
from crosswind.applications.results.result import Message, Point
from crosswind.applications.stores import Snapshot, State, View
from crosswind.harness.scripted.order import RaceStep
from crosswind.harness.scripted.schedule import Trace

# How long an idle application is watched. A timer that fires once a second comes in each half of this time.
IDLE_S = 2.2


@dataclass(frozen=True, slots=True)
class Start:
    """Start the cluster unless it runs. The observation has a `layout` only if the cluster is new."""


@dataclass(frozen=True, slots=True)
class Stop:
    """End a cluster of which a role has died."""


@dataclass(frozen=True, slots=True)
class Reset:
    """Restore the stores, and begin a new list of messages.

    roles:       the roles to restart, because they keep state in their memory
    credentials: those to renew if that is due. pause_s: how long a login may pause between its writes
    """

    start: Snapshot | None
    roles: Sequence[str] = ()
    credentials: Credentials | None = None
    pause_s: float = 0.0


@dataclass(frozen=True, slots=True)
class Restart:
    """Restart all programs of the application."""


@dataclass(frozen=True, slots=True)
class ExpireCredentials:
    """Make the next reset log in again. It has no effect if the requests have no credentials."""

    credentials: Credentials
    were_refused: bool = True


@dataclass(frozen=True, slots=True)
class Send:
    """Perform an action on the current state, and wait for its reply."""

    action: Action


@dataclass(frozen=True, slots=True)
class Faulted:
    """Perform an action with a fault armed.

    hit_within_s: how long the fault waits for its exchange after the reply
    silence:      how to test the caller, if the fault leaves a connection silent
    timeout_s:    how long to wait for the reply. None: `Rules.timeout_s`
    """

    action: Action
    point: Point
    hit_within_s: float
    silence: Silence | None = None
    timeout_s: float | None = None


@dataclass(frozen=True, slots=True)
class Silence:
    """How to test a caller whose connection has gone silent.

    give_up_s: how long it may stay. If it stays longer, the action is sent again, and gets `answer_s` to answer
    outlasts_reply: whether the caller may still wait after the action has its reply
    """

    give_up_s: float
    answer_s: float
    outlasts_reply: bool


@dataclass(frozen=True, slots=True)
class Release:
    """Let through what the last faults still hold."""


@dataclass(frozen=True, slots=True)
class Ordered:
    """Perform two actions at the same time, with their requests in an order such as "A:2 B:5".

    usual: for each action, its runs without faults. They tell its statements from those of timers
    """

    actions: tuple[Action, ...]
    order: str
    usual: Sequence[Sequence[Run]]


@dataclass(frozen=True, slots=True)
class Wait:
    """Read the stores again and again, until `model.waits.is_over` says that the work has ended.

    stay_s:   returns how long the current state must last to be final, or None if expected work is still missing
    within_s: how long missing work may take. quiet_s: how long the stores must then have been unchanged
    work:     returns the part of a state whose changes count
    after:    the name of the action that has just run without a fault, so that the wait shows its pace
    awaits_polls: whether to find out if a poll for jobs is still due
    """

    stay_s: Callable[[Observation], float | None]
    within_s: float
    quiet_s: float
    work: Callable[[State], View]
    after: str = ""
    awaits_polls: bool = False


@dataclass(frozen=True, slots=True)
class Idle:
    """Leave the application alone for IDLE_S after a reset, so that its timers show.

    start, after: the state of that reset, and an action that has run before it
    is_first: whether no action has run on the cluster yet, so that all its messages are background work
    """

    start: Snapshot | None
    after: Action | None = None
    is_first: bool = False


@dataclass(frozen=True, slots=True)
class Watch:
    """Leave the application alone. The timeline has the states before and after."""

    seconds: float


@dataclass(frozen=True, slots=True)
class Pause:
    seconds: float


@dataclass(frozen=True, slots=True)
class Read:
    """Read the stores and the messages once."""


@dataclass(frozen=True, slots=True)
class ReadLogs:
    """Read the last output of the programs. This works even if one has died."""


@dataclass(frozen=True, slots=True)
class ExpireKeys:
    """Delete the new keys of these tables that have a time to live."""

    tables: frozenset[str]


@dataclass(frozen=True, slots=True)
class RaiseCounters:
    """Add to the numbers of a table that expire and have changed. The observation has their `keys`."""

    table: str
    amount: int


@dataclass(frozen=True, slots=True)
class KeepRowOrder:
    """Let resets restore the order of these tables' rows. It has an effect if that order had been lost."""

    tables: frozenset[str]


@dataclass(frozen=True, slots=True)
class Verify:
    """Check the reads and resets so far by checksums. It has an effect if they have missed a change.

    will_repeat: whether all runs since the last check are then discarded. Otherwise a missed change is a gap
    """

    will_repeat: bool


class FileProbe(StrEnum):
    """When a probe for files that are no work of a request is made."""

    NEW_CLUSTER = "before any action"
    AFTER_CONTROL = "after a control that has changed files"
    AFTER_TRIAL = "after a trial that differs"
    AMONG_RUNS = "after several controls"


@dataclass(frozen=True, slots=True)
class MuteFiles:
    """Stop judging files such as logs. The observation's `state` has those of the `known` changes that are muted now.

    states: the equal runs to compare, for the probe AMONG_RUNS
    """

    probe: FileProbe
    known: State = ()
    states: Sequence[State] = ()


@dataclass(frozen=True, slots=True)
class LookForStrangers:
    """Note the calls to servers that are no roles. closely: whether to catch short calls from now on, which is slow"""

    closely: bool


@dataclass(frozen=True, slots=True)
class Locate:
    """Let a case find the state from which it starts. The observation has the `located` case, and its `probes`."""

    case: Case


@dataclass(frozen=True, slots=True)
class TakeSnapshot:
    """Read the stores once. The observation also has their `snapshot`."""


@dataclass(frozen=True, slots=True)
class Restore:
    """Give the stores these contents within a run. Its state and its messages still count from its reset."""

    snapshot: Snapshot


@dataclass(frozen=True, slots=True)
class Job:
    """A job in its broker: the stores while it waited, and the table and the key of each queue that held it."""

    queued: Snapshot
    keys: frozenset[tuple[str, str]]


@dataclass(frozen=True, slots=True)
class Enqueue:
    """Perform an action while some workers are down, and start them. The observation has the `job` that they took."""

    action: Action
    consumers: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Requeue:
    """Restart some workers, with a job back in its queue if one is given. It has an effect if they take that job."""

    job: Job | None
    consumers: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Tick:
    """One run of a timer on one node. The statement with which it begins stands for the timer."""

    node: str
    role: str
    statement: str
    label: str
    # A hash of that statement with its values, if only these tell it from another timer.
    content: int | None = None


@dataclass(frozen=True, slots=True)
class FindTimers:
    """Leave the application alone, and note with which statements its timers begin."""

    within_s: float


@dataclass(frozen=True, slots=True)
class TakeTurns:
    """Hold all `timers`, restore a state, and let the actors run one after another.

    within_s:    the longest period of a timer. silence_s: after how long a silent timer has ended its run
    preparation: an action whose work belongs to the start
    pause_after: after how many of its steps the first actor waits for the second
    must_work:   whether the run counts only if it changes the stores. status: the one that its request must get
    """

    start: Snapshot
    actors: tuple[Tick | Action, ...]
    timers: tuple[Tick, ...]
    within_s: float
    silence_s: float
    preparation: Action | None = None
    pause_after: int | None = None
    must_work: bool = False
    status: str | None = None


@dataclass(frozen=True, slots=True)
class TurnsReport:
    """What timers have done. `FindTimers` gives only the `ticks`.

    writes: how many statements have changed something. pause_s: the longest silence within a run
    """

    ticks: tuple[Tick, ...] = ()
    steps: tuple[RaceStep, ...] = ()
    statements: tuple[str, ...] = ()
    writes: int = 0
    pause_s: float = 0.0
    has_paused: bool = False
    problem: str = ""


Experiment = (
    Start
    | Stop
    | Reset
    | Restart
    | ExpireCredentials
    | Send
    | Faulted
    | Release
    | Ordered
    | Wait
    | Idle
    | Watch
    | Pause
    | Read
    | ReadLogs
    | ExpireKeys
    | RaiseCounters
    | KeepRowOrder
    | Verify
    | MuteFiles
    | LookForStrangers
    | Locate
    | TakeSnapshot
    | Restore
    | Enqueue
    | Requeue
    | FindTimers
    | TakeTurns
)


@dataclass(frozen=True, slots=True)
class Layout:
    """The roles of a cluster.

    stores:   {role: its kind}, including stubs and mail servers
    programs: the nodes of the application itself. workers: the roles among them that have no port
    """

    stores: Mapping[str, str] = field(default_factory=dict)
    programs: tuple[str, ...] = ()
    workers: frozenset[str] = frozenset()

    @property
    def providers(self) -> set[str]:
        """Return the outside services, whose work no transaction takes back."""
        return {role for role, kind in self.stores.items() if kind in ("stub", "smtp")}


@dataclass(frozen=True, slots=True)
class Moment:
    """A look at which the state or the messages were new. is_change: whether the work differs from the last look's"""

    at_s: float
    state: State
    message_count: int = 0
    is_change: bool = False


@dataclass(frozen=True, slots=True)
class Polling:
    """What the traffic says about background work during a wait.

    is_due:     whether a role that polls has yet to look at the changed tables
    found_work: whether the work went on after such a poll. polls: the polls that have looked
    """

    has_timers: bool = False
    workers_are_asleep: bool = False
    is_due: bool = False
    found_work: bool = False
    polls: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class FaultReport:
    """What the faults of one run have done.

    hit, missed: whether any of them has hit, and whether any has had no effect
    while_silent: if the caller stayed on a silent connection, the messages until it was let go
    blocked:      if a second request then got no answer, its messages
    """

    hit: bool
    missed: bool = False
    notes: tuple[str, ...] = ()
    while_silent: tuple[Message, ...] | None = None
    blocked: tuple[Message, ...] | None = None


@dataclass(frozen=True, slots=True)
class Run:
    """The result of one action, or of two in sequence, without a fault.

    calls:   the labels of the exchanges that the first action sent
    seconds: the longest time until a reply. work_s: the time from the start of the last action to its last change
    first:   of two actions, the run as it was before the second began
    lasted_s: the time of its actions and of the waits after them
    """

    replies: tuple[Reply, ...]
    state: State
    calls: Sequence[str] = ()
    messages: Sequence[Message] = ()
    seconds: float = 0.0
    work_s: float = 0.0
    first: Run | None = None
    lasted_s: float = 0.0


@dataclass(frozen=True, slots=True)
class Observation:
    """All that one experiment has shown. It is the only product of I/O. Its rows may hold secrets.

    began_s, ended_s: by the monotonic clock. clock_s: the end in seconds since 1970
    stall_s:   the longest stall of the machine, if the experiment has a deadline
    state:     the changes of the stores since the last reset
    messages:  all since the last reset. Those from `first_message` on came during this experiment
    restarted: the nodes that the executor has restarted. exits: those that have exited and were started again
    """

    experiment: Experiment
    began_s: float = 0.0
    ended_s: float = 0.0
    clock_s: float = 0.0
    stall_s: float = 0.0
    replies: tuple[Reply, ...] = ()
    state: State = ()
    timeline: tuple[Moment, ...] = ()
    messages: tuple[Message, ...] = ()
    first_message: int = 0
    restarted: tuple[str, ...] = ()
    exits: tuple[str, ...] = ()
    has_effect: bool = False
    # Each of the following belongs to one kind of experiment.
    layout: Layout | None = None
    polling: Polling | None = None
    fault: FaultReport | None = None
    trace: Trace | None = None
    keys: tuple[str, ...] = ()
    logs: Mapping[str, list[str]] = field(default_factory=dict)
    snapshot: Snapshot | None = None
    job: Job | None = None
    turns: TurnsReport | None = None
    located: Case | None = None
    probes: Mapping[tuple[Action, ...], Run] = field(default_factory=dict)

    @property
    def seconds(self) -> float:
        return self.ended_s - self.began_s

    @property
    def reply(self) -> Reply:
        return self.replies[0]

    @property
    def new_messages(self) -> tuple[Message, ...]:
        return self.messages[self.first_message :]

    @property
    def changed_s(self) -> float:
        """Return when the work has last changed, or when the experiment began."""
        return next((moment.at_s for moment in reversed(self.timeline) if moment.is_change), self.began_s)
