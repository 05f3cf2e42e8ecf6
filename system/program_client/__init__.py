"""Clients in other languages: programs that read operations and write results as JSON lines.

client.py is the base class for users, pool.py decides which process serves a client, and process.py talks to one
process. docs/database/other-languages.md defines the protocol.
"""
