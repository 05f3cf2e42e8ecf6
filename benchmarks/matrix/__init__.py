"""Measures how many bugs `pytest -m nemesis` finds. docs/benchmarks/matrix.md has the method and the results."""
