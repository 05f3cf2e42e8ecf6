"""Injects network faults between Linux network namespaces.

hosts/ gives each node its namespaces, and connects them. shaper/ is the process that delays or drops their packets.
network.py is the harness' interface to that process.
"""
