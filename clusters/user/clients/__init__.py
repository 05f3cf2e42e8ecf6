"""Calls a user's clients, on the event loop or in threads."""
