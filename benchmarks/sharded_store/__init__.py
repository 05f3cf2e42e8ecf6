"""A sharded store with two-phase commit and bugs from public reports, and the hunts for them."""
