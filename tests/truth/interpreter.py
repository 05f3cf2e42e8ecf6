"""Lists the outcomes of a program, from what real networks and servers can do. It imports nothing of Crosswind.

It gives two sets. `required` has what the program's numbers of faults and switches can give, with two allowances:
of the routine requests only the first of a name gets a fault, and only as a run's first fault. `possible` has no
such allowances, and any number of switches. A search must reach all of the first, and nothing outside the second.
"""

import functools
from typing import NamedTuple

from tests.truth.client import Client, functions, outcome

# {fault: [whether the server has acted, what the caller gets]}
EFFECTS = {
    "lose-request": [(False, "reset")],
    "lose-reply": [(True, "reset")],
    "close": [(False, "closed"), (True, "closed")],
    "hang": [(True, "timeout")],
    "late-reply": [(True, "timeout")],
    "error-reply": [(False, "refused")],
    "restart": [(False, "closed"), (True, "closed")],
    "crash": [(False, "killed"), (True, "killed")],
    # A break of the idle connection shows when the caller next uses it.
    "close-idle": [(False, "closed")],
    "reset-idle": [(False, "reset")],
}
IDLE = ("close-idle", "reset-idle")
# {verb: a function of the cell's value and the request's, which returns the answer and the new value}
# The new value is None if the request does not write or lock the cell.
VERBS = {
    "get": lambda old, _: (old, None),
    "get_for_update": lambda old, _: (old, old),
    "set": lambda _, value: (1, value),
    "add": lambda old, value: (old + value, old + value),
    "swap": lambda old, value: (old, value),
    "claim": lambda old, value: (0, None) if old else (1, value),
    "clear": lambda old, _: (1, 0) if old else (0, None),
}


class Actor(NamedTuple):
    """A function and its connection.

    answers: all that it has got. idle_after: the kind of its connection's last exchange; "" without a connection
    pending: in a transaction, the queued requests (Redis) or (cell, value) of the locked rows (PostgreSQL)
    snapshot: the rows that its INSERT has seen, while that runs
    """

    answers: tuple = ()
    idle_after: str = ""
    pending: tuple | None = None
    is_blocked: bool = False
    snapshot: int | None = None
    is_lost: bool = False


class State(NamedTuple):
    """job: "", "queued" or "taken". routine: the names of the routine requests so far. running: who moved last"""

    actors: tuple
    memory: int
    job: str
    faults_left: int
    switches_left: int
    cells: frozenset = frozenset()
    routine: frozenset = frozenset()
    running: int | None = None

    def with_actor(self, place, **changes):
        actors = list(self.actors)
        actors[place] = actors[place]._replace(**changes)
        return self._replace(actors=tuple(actors))

    def cell(self, name):
        return dict(self.cells).get(name, 0)

    def with_cells(self, changes):
        return self._replace(cells=frozenset((dict(self.cells) | dict(changes)).items()))

    def answered(self, place, answer):
        return self.with_actor(place, answers=(*self.actors[place].answers, answer))


class _Unanswered(BaseException):
    pass


class _Replay:
    """A wire that repeats the answers so far, and stops the function at its next request."""

    def __init__(self, answers):
        self._answers = iter(answers)

    def send(self, request):
        answer = next(self._answers, None)
        if answer is None:
            raise _Unanswered(request)
        return answer

    def connect(self):
        pass

    close = pause = connect


def required(program, *, undisturbed=False):
    """undisturbed: return only the outcomes without a fault or a forced switch"""
    found = set()
    for names in program.parts:
        interpreter = Interpreter(program, names, strict=True)
        runs = interpreter.runs(0) if undisturbed else interpreter.runs(0, program.depth, program.switches)
        found |= {it for it, _ in runs}
        for memory in {it for _, it in runs} if not program.switches else ():
            found |= {it for it, _ in interpreter.runs(memory)}
    return found


def possible(program):
    found = set()
    for names in program.parts:
        interpreter = Interpreter(program, names, strict=False)
        memories = [0]
        for memory in memories:
            runs = interpreter.runs(memory, program.depth)
            found |= {it for it, _ in runs}
            memories += {it for _, it in runs if not program.switches} - set(memories)
    return found


class Interpreter:
    """The runs of some functions of a program: at the same time if it has switches, or else one after another."""

    def __init__(self, program, names, *, strict):
        self._program = program
        self._names = names
        self._strict = strict
        self._functions = functions(program.source)
        self._is_redis = program.server == "redis"
        self._next = functools.cache(self._replay)

    def runs(self, memory, faults=0, switches=0):
        """Return the outcome and the final memory of each run."""
        program = self._program
        first = State(
            actors=tuple(Actor(idle_after="last run" * self._is_pooled(it)) for it in self._names),
            memory=memory,
            job="queued" * ("worker" in self._names and (not program.switches or program.trigger == "tick")),
            faults_left=faults,
            switches_left=switches,
        )
        found = set()
        seen = {first}
        stack = [first]
        while stack:
            state = stack.pop()
            following = set(self._moves(state))
            if not following:
                logs = {name: self._log(state, place) for place, name in enumerate(self._names)}
                found.add((outcome(memory, logs, dict(state.cells), state.memory), state.memory))
            stack += following - seen
            seen |= following
        return found

    def _is_pooled(self, name):
        return name == "worker" or (self._program.pools and name != "later")

    def _replay(self, place, answers):
        """Return a function's next request and None, or None and its log."""
        name = self._names[place]
        client = Client(_Replay(answers), greets=self._program.greets, is_open=self._is_pooled(name))
        try:
            return None, client.run(self._functions[name])
        except _Unanswered as stop:
            return stop.args[0], None

    def _request(self, state, place):
        actor = state.actors[place]
        return None if actor.is_lost else self._next(place, actor.answers)[0]

    def _log(self, state, place):
        assert self._request(state, place) is None, f"{self._names[place]} waits for ever in {self._program}"
        actor = state.actors[place]
        return None if actor.is_lost else self._next(place, actor.answers)[1]

    # Who moves.

    def _moves(self, state):
        able = [place for place in range(len(self._names)) if self._is_able(state, place)]
        for place in able if self._program.switches else able[:1]:
            is_forced = self._strict and state.running in able and place != state.running
            if state.switches_left >= is_forced:
                running = place if self._strict else None
                chosen = state._replace(running=running, switches_left=state.switches_left - is_forced)
                yield from map(self._wake, self._steps(chosen, place))

    def _is_able(self, state, place):
        request = self._request(state, place)
        if (
            not request
            or state.actors[place].is_blocked
            or (self._names[place] == "worker" and not state.job)
        ):
            return False
        return not request.waits or VERBS[request.verb](state.cell(request.cell), request.value)[0]

    def _wake(self, state):
        """Let a statement go on whose row is free now."""
        for place, actor in enumerate(state.actors):
            if actor.is_blocked and not self._is_locked(state, place, self._request(state, place).cell):
                state = self._exchange(state, place, self._request(state, place))
        return state

    # The network.

    def _steps(self, state, place):
        """Yield each state that can follow an actor's next step."""
        request = self._request(state, place)
        if self._names[place] == "worker" and state.job == "queued":
            yield state._replace(job="taken").with_actor(place, idle_after="work")
            if state.faults_left and any(acted for it in self._program.faults for acted, _ in EFFECTS[it]):
                yield state._replace(faults_left=state.faults_left - 1).with_actor(place, is_lost=True)
        elif request.verb == "keep":
            yield state._replace(memory=request.value).answered(place, 1)
        elif request.verb == "wait":
            yield state.with_cells({"flag": 1}).answered(place, 1)
        elif request.verb == "kept":
            yield state.answered(place, state.memory)
        elif request.verb == "look":
            # A break after the look meets the request in flight, as `close` and `lose-request` do.
            yield state.with_actor(place, idle_after="optional").answered(place, 0)
            for fault in set(IDLE) & set(self._program.faults):
                if broken := self._spend(state, place, fault, ""):
                    yield self._disconnect(broken, place).answered(place, 1)
        else:
            kind = self._kind(state, place, request)
            if kind != "work":
                state = state._replace(routine=state.routine | {self._routine_name(state, place, request)})
            yield self._exchange(state.with_actor(place, idle_after=kind), place, request)
            for fault in self._program.faults:
                if hit := self._spend(state, place, fault, kind):
                    yield from self._hit(hit.with_actor(place, idle_after=kind), place, request, fault)

    def _routine_name(self, state, place, request):
        if request.verb in ("hello", "begin", "rollback"):
            return request.verb
        return "queued" * (
            self._is_redis and state.actors[place].pending is not None and request.verb != "commit"
        )

    def _kind(self, state, place, request):
        """Return "work", "routine", or "optional" for a routine request that need not get a fault."""
        name = self._routine_name(state, place, request)
        if not name:
            return "work"
        is_first = name not in state.routine and state.faults_left == self._program.depth
        return "routine" if is_first and self._names != ("later",) else "optional"

    def _spend(self, state, place, fault, kind):
        """Return the state with one fault less, or None if this fault cannot or need not strike now."""
        left = state.faults_left - 1
        if fault in IDLE and not (kind := state.actors[place].idle_after):
            return None
        if kind == "last run":  # the fault belongs to that run, so no search needs to add another to it
            if self._strict and state.faults_left < self._program.depth:
                return None
            left = 0 if self._strict else state.faults_left
        if left < 0 or (self._strict and kind == "optional"):
            return None
        return state._replace(faults_left=left)

    def _hit(self, state, place, request, fault):
        if fault == "error-reply":
            if self._can_refuse(state, place, request):
                ends = request.verb == "commit"
                yield (self._end_transaction(state, place) if ends else state).answered(place, "refused")
                # A second fault may hit the error. To the caller that is a request that was lost.
                for other in self._program.faults if state.faults_left and not self._strict else ():
                    for error in {error for has_acted, error in EFFECTS[other] if has_acted}:
                        yield self._disconnect(state._replace(faults_left=0), place).answered(place, error)
            return
        for has_acted, error in EFFECTS[fault]:
            after = self._disconnect(self._serve(state, place, request)[0] if has_acted else state, place)
            yield after.with_actor(place, is_lost=True) if error == "killed" else after.answered(place, error)

    def _can_refuse(self, state, place, request):
        """Tell whether Redis refuses this while it loads, or PostgreSQL can find a deadlock in it."""
        if request.verb in ("hello", "begin", "rollback"):
            return False
        if self._is_redis:
            # Redis can refuse a command that it would queue. Its EXEC then fails too, which has the same effect.
            return not (self._strict and self._routine_name(state, place, request))
        # Without deferred constraints, a COMMIT waits for no lock.
        return request.verb not in ("get", "commit")

    def _disconnect(self, state, place):
        return self._end_transaction(state, place).with_actor(place, idle_after="")

    # The server.

    def _exchange(self, state, place, request):
        state, answer = self._serve(state, place, request)
        return state if answer is None else state.answered(place, answer)

    def _serve(self, state, place, request):
        """Return the next state and the answer, which is None while the statement still runs."""
        actor = state.actors[place]
        verb = request.verb
        if verb in ("hello", "submit", "cancel"):
            return self._queue(state, verb)
        if verb == "begin":
            return state.with_actor(place, pending=()), 1
        if verb in ("commit", "rollback"):
            if actor.pending is None:  # PostgreSQL only warns
                return state, "refused" if self._is_redis else 1
            state = self._end_transaction(state, place)
            for it in actor.pending if verb == "commit" else ():
                state = self._serve(state, place, it)[0] if self._is_redis else state.with_cells([it])
            return state, 1
        if self._is_redis and actor.pending is not None:
            return state.with_actor(place, pending=(*actor.pending, request)), 1
        return self._insert(state, place) if verb == "insert" else self._access(state, place, request)

    def _queue(self, state, verb):
        if verb != "cancel":
            return state._replace(job="queued") if verb == "submit" else state, 1
        if state.job != "queued":
            return state, 0
        return state._replace(job="").with_actor(self._names.index("worker"), is_lost=True), 1

    def _access(self, state, place, request):
        """Read or write a cell. In PostgreSQL this is READ COMMITTED: a write waits for the row, and looks again."""
        actor = state.actors[place]
        cell = request.cell
        own = dict(actor.pending or ())
        old = own.get(cell, state.cell(cell))
        answer, new = VERBS[request.verb](old, request.value)
        if new is None and not actor.is_blocked:
            return state, answer
        if self._is_locked(state, place, cell):
            return state.with_actor(place, is_blocked=True), None
        # A statement that has waited keeps the row locked, even if the row no longer matches.
        changed = {cell: old if new is None else new}
        state = state.with_actor(place, is_blocked=False)
        if actor.pending is None:
            return state.with_cells(changed), answer
        return state.with_actor(place, pending=tuple((own | changed).items())), answer

    def _insert(self, state, place):
        """Take one of the two steps of INSERT … WHERE NOT EXISTS, which sees only the rows from before its start."""
        snapshot = state.actors[place].snapshot
        if snapshot is None:
            return state.with_actor(place, snapshot=state.cell("rows")), None
        added = int(not snapshot)
        return state.with_actor(place, snapshot=None).with_cells({"rows": state.cell("rows") + added}), added

    def _is_locked(self, state, place, cell):
        others = (it for at, it in enumerate(state.actors) if at != place and not self._is_redis)
        return any(cell in dict(it.pending or ()) for it in others)

    def _end_transaction(self, state, place):
        return state.with_actor(place, pending=None)
