"""Injects network faults between Linux network namespaces."""
