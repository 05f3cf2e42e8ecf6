"""A folder for a node's PYTHONPATH. Unlike the hooks of explorations, its hook starts no thread and opens no socket."""
