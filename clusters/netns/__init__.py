"""Faults between network namespaces."""
