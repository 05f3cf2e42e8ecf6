"""The shaper: the process that decides the fate of each packet on a harmed link.

Rules in the receiver's namespace (rules.py) put the link's packets into a queue of the kernel (queues.py). They wait
there for the verdict of their link (link.py). Links without a fault or a delay have no rules, and cost nothing. Rules
and queues belong to the shaper's sockets, so all faults end with it.

It also runs in side containers. So it needs only Python 3.9, pyroute2, and the files that sidecar.py sends there.

The seed says which packets of a link are hit; what these carry still depends on timing. Jitter keeps the order of
packets. `reorder` holds a packet until another has passed, for at most 250 ms. `rate` drops what would wait over 1
s. `duplicate` leaves out broadcasts and multicasts. Packets that arrive faster than the shaper reads them are
dropped, as by a full switch.

For `lose-reply`, a reply is the first data that a listening TCP port sends after it has received some, or its
greeting. For `delay-request`, a request is a TCP packet with data from a port that does not listen. If the delay
outlasts TCP's timeout, the retransmission may arrive first.
"""
