"""Clusters that run a user's own system. The user describes that system in a class."""
