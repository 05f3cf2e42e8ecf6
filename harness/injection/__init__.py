"""Carries out the faults of a run."""
