"""Tries what production adds to a laptop: a second delivery, a second instance, timers, and tasks.

A *rehearsal* is a case that varies the recording. Each *variation* is a script that must end like one of its
*references*, which are scripts too (`scripts.py`):

    file            variation                                  reference
    deliveries.py   a request, or its job, comes twice         it comes once
    deliveries.py   deliveries come in another order           the recorded order
    instances.py    the requests go to two instances           all go to one
    timers.py       a timer's run overlaps another actor       one after the other

For example, with the recording "pay, refund", one variation is "pay, refund, pay". Its reference is "pay, refund".

`playing.py` turns a script into experiments, `rule.py` compares the results, and `judging.py` adds the controls and
repetitions that a difference is owed. All of these are pure. `source.py` gives the variations to the search.

`unasked.py` runs what app.toml has not declared, and keeps it out of the verdict.

A task needs no script. It is an action, and `tasks.py` only lists its races.
"""
