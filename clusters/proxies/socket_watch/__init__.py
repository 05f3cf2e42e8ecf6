"""Watches the nodes' sockets, to identify callers and to find traffic that faults cannot affect."""
