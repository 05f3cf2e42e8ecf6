"""Shares the cases of a recording among several copies of the application, since one copy mostly waits.

The search that the user has started is the *leader*. Each other copy has a process of its own, a *follower*.

1. The leader forks its followers before it starts anything (`leader.py`). They sleep until they are needed.
2. It wakes them if its first round is short of time and the machine has room (`demand.py`).
3. A follower isolates itself, and starts the application (`follower.py`). Its ids and tokens differ from the leader's,
   so it needs a recording of its own. The user's command runs only once, so the follower sends the requests of the
   leader's recording instead, and checks that they do the same work (`transcript.py`).
4. Each then runs an ordinary search. A case belongs to the search that reaches it first (`claims.py`), with all its
   controls, trials and repetitions. So no run is ever compared with a run on another copy. The searches
   share only what timers and buffers write (`lessons.py`).
5. The leader adds the results of the followers to its own (`merging.py`).
"""
