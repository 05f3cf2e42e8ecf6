"""Nodes as local processes: starting them, signalling them, and setting their clocks."""
