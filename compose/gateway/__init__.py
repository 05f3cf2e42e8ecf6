"""The gateway: a container through which all traffic between the three clouds goes.

The gateway adds the latency between clouds. On request, it also delays, drops, duplicates, reorders, corrupts and
rate-limits the packets from one site to another, and counts the affected packets.

Each pair of clouds has its own TUN device. The kernel routes the packets between those clouds into that device.
This process reads each packet, decides what happens to it, holds it until it is due, and writes it back.
The kernel then forwards the packet. Nothing else is forwarded, so no packet crosses between clouds while this process
is paused or down.

The gateway uses only Python's standard library and the commands `ip`, `iptables` and `tc`. Creating a TUN device takes
one ioctl, and each command runs once at startup, so a netlink library would only make the image larger.
"""
