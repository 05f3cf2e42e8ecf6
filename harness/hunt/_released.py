"""Constants that the planner exported in earlier releases. They are kept for compatibility, and no hunt uses them."""

INCLUDED = 20.0
WITHOUT_PEERS = 0.3
NO_EFFECT = 0.3
BROAD_PER_DEEP = 2
UNTRIED = 100
ASKED = 1000
LOADS = ((80.0, 12), (200.0, 24), (40.0, 6))
FIXED_LOAD_SHARE = 0.2
PACED_S = 7.0
ROUNDS = 3
KEYS_WAIT = 0.25
SCENARIOS_PER_RUN = 7
SCENARIOS_PER_RUN_AFTER_FAILURE = 3
