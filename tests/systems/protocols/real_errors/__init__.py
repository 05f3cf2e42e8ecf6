"""Each test provokes a transient error on a real server, and compares `error-reply` with it.

The comparison covers what a real client sees, and what the server holds afterwards.
"""
