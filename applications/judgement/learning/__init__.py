"""Pure functions that choose the runs without faults, and the probes, from which the model is fitted."""
