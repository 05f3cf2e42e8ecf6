"""The traffic profile: says what is background work, which a role does by itself and not for a request.

It reads typed records of exchanges. It does no I/O and reads no clock, so its tests need no server.

| question                                        | answer                             |
|-------------------------------------------------|------------------------------------|
| which statements are no part of an action?      | `background.Background.beside`     |
| has a timer been seen?                          | `background.Background.has_timers` |
| is a role doing more than its timers' work?     | `background.Background.has_work`   |
| what comes while the application is idle?       | `background.IdleTraffic`           |
| may a role that polls still find a job?         | `pollers.Pollers.are_due`          |
| which names belong to polls or to timers?       | `runs.polls_in`, `runs.timers_in`  |
| which exchanges of these runs are a timer's?    | `runs.timer_replies`               |
| of which calls does timing decide the number?   | `runs.usual_calls`                 |
| has a timer disturbed an order of a race?       | `steps.Steps.is_disturbed`         |
| which timers are so slow that orders must wait? | `slow_timers.SlowTimers.asleep_in` |

`Background` and its `Pollers` follow a cluster's endless log, so they update themselves with each record. All the rest
are pure functions and immutable values.

What must be decided while a request is held stays with the code that holds it: `clusters/proxies/polls.py` and
`unasked.py`, `harness/scripted/polling.py`, and `judgement/executor/timers.py`.
"""
