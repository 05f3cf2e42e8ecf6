"""Judges runs by the stores and the replies alone, so that a scenario needs no assertions."""
