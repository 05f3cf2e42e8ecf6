"""Judges an application by its stores and its replies alone, so that a test needs no assertions.

The package has three parts, and each can be understood and tested without the others:

    observe   `executor/` performs an experiment (`experiments.py`), and returns an immutable `Observation`.
              Nothing else touches the application, sleeps, or reads the monotonic clock.
    fit       `model/` makes all that is known of the application from the log of these observations: which values
              vary, what timers write, how long to wait, and what a reset needs. Only `Model.fit` changes the model.
    judge     `rules/` and `confirmation.py` are pure functions from evidence and the model to a verdict.

`learning/` and `trials/` choose the experiments. Their functions are pure too. Such a function yields an experiment,
and gets its observation back; its type is `Steps`:

    def twice(expected: Expected) -> Steps[State]:
        yield expected.habits.reset(expected.case)
        yield Send(expected.action)
        yield Send(expected.action)
        seen = yield wait_for_end(expected, [expected.once.state])
        return seen.state

To record a conclusion, it yields a lesson (`model/lessons.py`). `Session.run` drives these functions: it has the
executor perform each experiment, appends observations and lessons to the log, and fits the model.

The way from a request to the report
------------------------------------

1. A request is an `Action`. One action is a `Case` for faults, and two are a case for a race (`actions.py`).
2. `api.search_cases` gives each case a `CaseSource` (`source.py`), from which the search takes trials in turn.
3. Before its first trial, a case gets a few *controls*, which are runs without faults (`learning/preparing.py`).
   The `Expected` of the case is fitted from them (`model/expected.py`).
4. `CaseRunner` (`runner.py`) hands each trial to `loop.settle`, the one loop. That makes a run of the trial
   (`trials/fault.py` or `trials/race.py`), and the run hands its evidence to the rules (`rules/__init__.py`).
5. A run that passes is done. One with a `Finding` is owed another control (`trials/running.py`). If that control
   changes what is expected, the trial begins anew. The loop's budget limits how often.
6. The same loop then repeats the trial and its control in turn, until `confirmation.confirm` can tell the finding
   from chance.
7. `CaseSource` adds the trial to the `Judgement`, from which the report is written. After the search,
   `late_watch.py` looks for work that timers do much later.

`production/` varies the recording itself: it repeats and reorders deliveries, and adds instances, timers and tasks.

To add a rule, write a function like `rules.alive.answers_despite_fault`, give it a name in the enum `Rule`, and list
it in `rules/__init__.py`. Its findings get their controls and their confirmation from the loop. To add a kind of
trial, compose the existing experiments as `trials/race.py` does, and call it from `trials.running.run_trial`.
"""
