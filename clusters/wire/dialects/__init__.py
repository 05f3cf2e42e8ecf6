"""The dialects of Raft libraries. Each is a function such as a user gives to `Raft(translate=…)`."""
