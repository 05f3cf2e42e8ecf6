"""Users' own checks: the history as they see it, and verdicts from their asserts."""
