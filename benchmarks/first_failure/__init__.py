"""Measures how soon `crosswind.explore` finds a first failure, beside an older checkout."""
