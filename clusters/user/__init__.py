"""Clusters of a system that a user's class describes."""
