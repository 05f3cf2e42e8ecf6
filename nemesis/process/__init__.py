"""Faults that end a process, pause it, or make its clock wrong."""
