"""Constants that `choice.py` exported in earlier releases. They are kept for compatibility, and no hunt uses them."""

INCLUDED, WITHOUT_PEERS, NO_EFFECT = 20.0, 0.3, 0.3
BROAD_PER_DEEP, UNTRIED, ASKED = 2, 100, 1000
LOADS, FIXED_LOAD_SHARE = ((80.0, 12), (200.0, 24), (40.0, 6)), 0.2
PACED_S, ROUNDS, KEYS_WAIT = 7.0, 3, 0.25
