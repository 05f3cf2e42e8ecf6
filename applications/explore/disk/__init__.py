"""Crashes a program at each disk call of a scenario, starts it again, and runs the user's check."""
