"""Helpers for the local machine: addresses, temporary directories, clocks, and the pipe to the supervisor."""
