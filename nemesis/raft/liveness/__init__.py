"""Tests of liveness: faults that last until the cluster makes progress, or until its time limit has passed.

A fault that heals by the clock hides a stuck node, because the other nodes soon carry on without it. These tests make
the majority need each node. The checkers judge them like any other run.

situations.py  the tests. Each is a short function that steers a `LiveCluster`
cluster.py     `LiveCluster`: the writes and the waits from which they are written
held.py        takes nodes out, brings them back, and records for the checkers what held when
player.py      the nemesis that plays the tests
"""
