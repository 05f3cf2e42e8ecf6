"""The kernel's side of a disk: mounts it, and answers the requests of FUSE."""
