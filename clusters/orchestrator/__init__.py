"""Clusters that run the orchestrator as local processes, in containers, or in the simulator."""
