"""Texts in the errors of operations that the harness has to recognize.

A history stores an operation's error only as a text, so its writers and its readers share these constants.
"""

# Begins the error of an operation that was never sent, because its client could not connect.
NO_CONNECTION = "no connection"
