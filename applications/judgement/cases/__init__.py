"""Makes cases from a test's functions or an app.toml's commands, and finds the states from which they start."""
