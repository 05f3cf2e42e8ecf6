"""A store on hashicorp/raft with bugs from public reports, and the hunts for them."""
