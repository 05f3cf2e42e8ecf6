"""The shaper: the process that delivers, delays or drops each packet on a link that has a fault.

Rules in the receiver's namespace (rules.py) put the link's packets into a kernel queue (queues.py). The packets wait
there until link.py decides what to do with them. Links without a fault or a delay have no rules, and cost nothing.
Rules and queues belong to the shaper's sockets, so all faults end when the shaper exits.

The shaper also runs in side containers. So it needs only Python 3.9, pyroute2, and the files that sidecar.py sends.

The seed decides which packets of a link are affected, but their content still depends on timing. Jitter keeps the order
of packets. `reorder` holds a packet until another has passed, for at most 250 ms. `rate` drops packets that would wait
longer than 1 s. `duplicate` skips broadcasts and multicasts. Packets that arrive faster than the shaper reads them are
dropped, as in an overloaded switch.

For `lose-reply`, a reply is the first data that a TCP server sends after it has received data, or the server's
greeting. For `delay-request`, a request is a TCP packet with data from a port that is not listening. If the delay
is longer than TCP's timeout, the retransmission may arrive first.
"""
