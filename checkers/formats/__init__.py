"""File formats for histories: Crosswind's own columns and JSON lines, and the formats of other tools.

reading.py detects a file's format and calls its reader. The readers of other tools' formats all produce Jepsen's
op maps (op_maps.py), from which jepsen.py builds the history.
"""
