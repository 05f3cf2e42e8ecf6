"""Gives each node its own network, hostname and process tree. Uses Linux namespaces, and does not need root."""
