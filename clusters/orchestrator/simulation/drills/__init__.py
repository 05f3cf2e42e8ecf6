"""Drills: each runs one part of the real code against scripted peers, and checks each of its answers.

A simulated cluster has time for about ten jobs. It never gets to a task's twentieth attempt, a full scheduler or a
forgotten job. A drill has no network and no disks, so it gets there in a few milliseconds.

run.py        runs all drills of a seed
files.py      the drill of a node whose disk fails
keys.py       the drill of empty and large values
routes.py     the drill of HTTP routes, metrics and redirects
transfers.py  the drill of a leader whose snapshots break off
client.py     the drill of the client
worker.py     the drill of a worker's executor
limits.py     the drill of requests at and past each limit
scheduler.py  the drill of a leader: it draws what clients and workers ask for
audit.py      compares the leader's answers with model.py, and its decisions with timing.py
leader.py     a real node whose follower and clocks are scripted
"""
