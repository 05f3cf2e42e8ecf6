"""The clients of a run: their load, their steps before and after it, and the history that they record."""
