"""Decides which faults to try at which exchanges."""
