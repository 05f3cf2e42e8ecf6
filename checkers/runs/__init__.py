"""Checks of a run itself: whether it could have revealed a violation, and whether the system kept making progress."""
