"""Scenarios: faults that lead three Raft nodes, message by message, into a hard case of the paper.

scenarios/     the scenarios. Each is a short function that steers a `RaftCluster`
liveness/      the tests of liveness, which hold ordinary faults until the cluster makes progress
scenario.py    what a scenario is, and how it says that it did not reach a step
cluster.py     `RaftCluster`: the steps from which scenarios are written
traffic.py     decides which messages pass, and remembers all that were sent
outages.py     the nodes that a scenario has killed or paused
ports.py       what scenarios need from a cluster and from a run's clients
fault.py       the nemesis that plays scenarios, and gives the proof

A scenario only steers. Raft's rules and the workload's checkers judge what the nodes then do.
"""
