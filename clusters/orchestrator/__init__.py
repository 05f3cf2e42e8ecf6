"""Clusters that run the orchestrator as local processes, in containers, or in the simulator.

local.py, docker.py and simulator.py each define one cluster, and registry.py lists them by name. simulation/ holds
the parts of the simulator.
"""
