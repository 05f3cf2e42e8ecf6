"""A correct store with switches for the designs that Raft's paper allows."""
