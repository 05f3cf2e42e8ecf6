"""What an exploration has tried and found: its records, the ranks and causes of findings, and the verdict."""
