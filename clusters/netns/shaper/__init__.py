"""The shaper: the process that decides the fate of each packet on a harmed link.

Rules in the receiver's namespace (rules.py) put the link's packets into a queue of the kernel (queues.py). They wait
there for the verdict of their link (link.py). Links without a fault or a delay have no rules, and cost nothing. Rules
and queues belong to the shaper's sockets, so all faults end with it.

It also runs in side containers. So it needs only Python 3.9, pyroute2, and the files that sidecar.py sends there.
"""
