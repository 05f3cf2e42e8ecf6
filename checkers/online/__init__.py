"""Judges a history while the run is still writing it. Memory use does not grow with the length of the history."""
