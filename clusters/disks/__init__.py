"""A file system for tests that simulates power failures and a slow, failing or full disk. It does not need root.

The kernel's FUSE driver sends every file operation below a directory to a Crosswind process (daemon.py). That process
keeps the files' bytes in unnamed files of the host. In memory it keeps only an undo log of the unsynced changes
(content.py, tree.py). A sync discards the undo data, and a power failure applies it.

Use `Disk` (disk.py) for one program, and `Disks` (of_nodes.py) for the nodes of a cluster. The folder fuse/ holds the
code that talks to the kernel.
"""
