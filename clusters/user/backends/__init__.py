"""The five places where the nodes of a user's system can run."""
