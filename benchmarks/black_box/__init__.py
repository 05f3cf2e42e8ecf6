"""Hunts the orchestrator as if it were a user's system."""
