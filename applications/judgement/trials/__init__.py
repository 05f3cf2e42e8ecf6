"""Pure functions that make one run of a trial: they gather its evidence, and hand it to the rules."""
