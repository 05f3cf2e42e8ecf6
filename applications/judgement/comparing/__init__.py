"""Compares the states and the replies of runs, and describes how they differ. Rules are built from this."""
