"""Decoders turn the bytes of one connection into calls and replies. They never run what they read."""
