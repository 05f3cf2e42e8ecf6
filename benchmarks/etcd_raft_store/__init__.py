"""A small, correct store on etcd-io/raft, in whose copies mistakes can be planted."""
