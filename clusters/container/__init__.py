"""Nodes as Docker containers.

engine.py talks to Docker. The compose_*.py modules read a user's Compose file and make a safe copy of it, which
holders.py runs. sidecar.py starts the helper container that injects network faults.
"""
