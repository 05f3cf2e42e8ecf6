"""The parts of the `catch-up` nemeses, which find the moments of a follower's catching up, and interrupt it there."""
