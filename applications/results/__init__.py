"""The results of an exploration: its records, the ranks and causes of its findings, and the verdict."""
