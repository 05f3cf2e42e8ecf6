"""Decides in which orders to try concurrent requests."""
