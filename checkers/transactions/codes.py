"""The integer codes for outcomes, micro-operations and kinds of dependencies, as stored in arrays."""

from __future__ import annotations

# How a transaction ended, and what a micro-operation does.
OK = 0
INFO = 1
FAIL = 2
READ = 0
WRITE = 1
# The position of a return that never came.
NEVER = 1 << 60
# The writer of what a key holds before the first write.
INITIAL = -1

# Why one transaction comes before another: it wrote what the other overwrote (WW) or read (WR); it read what
# the other overwrote (RW); both ran in one process, in that order; it returned before the other was invoked.
# VIEW: a third transaction saw both, so the one whose write it did not read wrote first.
WW = 1
WR = 2
RW = 4
PROCESS = 8
REALTIME = 16
VIEW = 32
