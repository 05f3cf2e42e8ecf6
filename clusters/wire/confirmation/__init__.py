"""Checks the mapping against what the messages must show. A leader was elected, so some vote was granted.

A *misfit* is a reason to distrust the mapping. It needs more than messages that break Raft's rules, because a bug gives
those too: a required field has never occurred, or another reading of the same bytes explains what happened.

    samples.py    keeps the first messages, with the fields that the mapping has not read
    kinds.py      finds calls that are read as another of the paper's, or as none
    pre_votes.py  finds pre-votes that are read as votes
    outcomes.py   finds replies whose yes or no is misread, with contradictions.py
    positions.py  finds indices, terms and entries that are misread
    zeros.py      finds fields that are read, although the system never sets them
    misfits.py    asks all of these, and writes the message
    links.py      finds several groups by who talks to whom, for which it needs no samples
"""
