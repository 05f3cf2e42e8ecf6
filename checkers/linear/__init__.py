"""Algorithms that find a linearization of one object's operations, or prove that none exists."""
