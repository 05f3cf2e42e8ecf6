"""Support for user-defined checks: their view of the history, and the conversion of their asserts into verdicts."""
