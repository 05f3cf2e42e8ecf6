"""This machine: addresses, scratch directories, clocks, and the pipe to the supervisor."""
