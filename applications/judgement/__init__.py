"""Judges an application by its stores and its replies alone, so that a test needs no assertions.

The package has three parts, and each can be understood and tested without the others:

    observe   `executor/` performs an experiment (`experiments.py`), and returns an immutable `Observation`.
              `model/`, `rules/`, `learning/` and `trials/` never touch the application, and never sleep.
    fit       `model/` makes all that is known of the application from the log of these observations: which values
              vary, what timers write, how long to wait, and what a reset needs. Only `Model.fit` changes the model.
    judge     `rules/` and `trials/confirmation.py` are pure functions from evidence and the model to a verdict.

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

The folders, from the bottom up
-------------------------------

Each imports only those above it in this list.

    actions.py, settings.py   what is judged, and the options
    comparing/                how two states or two replies differ
    experiments.py            what can be done to the application
    model/                    what is known of it
    rules/                    what is a finding
    executor/, session.py     the I/O, and the log of it
    learning/                 the runs without faults
    trials/                   one trial, with its controls and repetitions
    cases/                    the cases, and the states from which they start
    search/                   the trials of all cases, and their findings
    production/               variations of a recording
    api.py                    the entry point

The way from a request to the report
------------------------------------

1. A request is an `Action`. One action is a `Case` for faults, and two are a case for a race (`actions.py`).
2. `api.search_cases` gives each case a `CaseSource` (`search/source.py`), from which the search takes trials in turn.
3. Before its first trial, a case gets a few *controls*, which are runs without faults (`learning/preparing.py`).
   The `Expected` of the case is fitted from them (`model/expected.py`).
4. `CaseRunner` (`search/runner.py`) hands each trial to `trials.loop.settle`, the one loop. That makes a run of it
   (`trials/fault.py` or `trials/race.py`), and the run hands its evidence to the rules (`rules/__init__.py`). If a
   rule needs more evidence, such as a retry, `trials/gathering.py` gets it, and asks the rules again.
5. A run that passes is done. One with a `Finding` is owed another control (`trials/running.py`). If that control
   changes what is expected, the trial begins anew. The loop's budget limits how often.
6. `CaseRunner.confirm` enters the same loop again. It repeats the trial and its control in turn, until
   `trials.confirmation.confirm` can tell the finding from chance.
7. `CaseSource` adds the trial to the `Judgement`, from which `applications/report/` writes the report. Afterwards,
   `search/late_watch.py` looks for work that timers do much later.

If several copies of the application run, each has a search and a model of its own. They share cases (`search/team.py`).

`production/` varies the recording itself: it repeats and reorders deliveries, and adds instances, timers and tasks.
Its variations are judged by `production/rule.py`.

The docstring of `rules/` says how to add a rule. To add a kind of trial, compose the existing experiments as
`trials/race.py` does, and call it from `trials.running.run_trial`.
"""
