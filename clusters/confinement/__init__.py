"""Keeps programs away from the developer's servers and files. It guards against accidents, not against attacks."""
