"""The five backends that can run the nodes of a user's system."""
