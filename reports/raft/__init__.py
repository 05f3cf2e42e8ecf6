"""Explains a violation that Raft's messages prove: its rule and usual causes, and the steps that lead to it."""
