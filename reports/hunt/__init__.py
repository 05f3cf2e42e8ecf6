"""A hunt's journal, its findings, and its final summary."""
