"""Short explanations of linearizability violations, with one module for each kind of object."""
