"""The integer codes for outcomes, micro-operations and kinds of dependencies, as stored in arrays."""

from __future__ import annotations

# How a transaction ended, and what a micro-operation does.
OK, INFO, FAIL = 0, 1, 2
READ, WRITE = 0, 1
# The position of a return that never came.
NEVER = 1 << 60
# The writer of what a key holds before the first write.
INITIAL = -1

# Why one transaction comes before another: it wrote what the other overwrote (WW) or read (WR); it read what
# the other overwrote (RW); both ran in one process, in that order; it returned before the other was invoked.
# VIEW: a third transaction saw both, so the one whose write it did not read wrote first.
WW, WR, RW, PROCESS, REALTIME, VIEW = 1, 2, 4, 8, 16, 32
