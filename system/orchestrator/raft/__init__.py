"""The Raft algorithm as a pure state machine, without I/O, clock or randomness. node.py lists its layers."""
