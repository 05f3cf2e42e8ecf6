"""A control-plane node, which runs Raft on a real disk and network. node_process.py puts its parts together."""
