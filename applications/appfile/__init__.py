"""`crosswind explore app.toml`: the file, its shell commands, and the recorder of requests."""
