"""Terminates TLS in the proxies on the links that a test chooses, so that their exchanges can be parsed."""
