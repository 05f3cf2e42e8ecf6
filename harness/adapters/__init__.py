"""Fits each kind of system to the phases of a run: a user's class, and the orchestrator."""
