"""All that is known of the application. `model.fit` makes it from the log, and nothing else changes it."""
