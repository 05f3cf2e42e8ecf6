"""The search that all explorations share: its options, its queue, and the confirmation of failures."""
