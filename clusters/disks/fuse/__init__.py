"""The interface between a disk and the kernel. It mounts the disk, and answers FUSE requests."""
