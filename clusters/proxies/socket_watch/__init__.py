"""Watches the nodes' sockets, to tell who calls, and which traffic no fault can reach."""
