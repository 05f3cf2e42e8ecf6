"""Faults that imitate an operator's work on a running system, such as upgrades and membership changes."""
