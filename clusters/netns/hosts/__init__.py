"""A network, a name and a process tree for each node, in Linux namespaces that need no root."""
