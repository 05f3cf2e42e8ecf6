"""Judges a run, during it and afterwards."""
