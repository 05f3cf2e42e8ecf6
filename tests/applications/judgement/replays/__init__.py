"""Judges observations that were recorded from our test applications, without any server.

A recording holds only what the executor has returned. The model, the rules and the confirmation run anew, and must ask
for the same experiments. If you change which experiments they ask for, record again (this needs PostgreSQL and Redis):

    python -m tests.applications.judgement.replays [NAME ...]
"""
