"""Reads and resets the files that programs change, in a private view or in containers."""
