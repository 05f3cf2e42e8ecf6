"""Runs a scenario once for each fault at each of its exchanges or disk calls, and once for each order of a race.

asserted.py  the searches of a scenario that has assertions of its own
search/      the loop, the queue, the parallel jobs and the limits that all searches share
running/     the runs of one scenario on a cluster, with or without a fault
profile/     the traffic profile, which says what is background work
faults/      the points at which a fault can hit, and the order in which they are tried
races/       the orders of concurrent requests
disk/        crashes and errors at disk calls
lines/       the lines of code at which a failure happens
"""
