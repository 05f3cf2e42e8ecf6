"""Clusters of the orchestrator: local processes, containers and the simulator."""
