"""Searches that make many runs: sweeps over seeds, searches for planted bugs, shrinking and replays."""
