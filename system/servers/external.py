"""The role for a server that is already running."""

from __future__ import annotations

from urllib.parse import urlsplit


class External:
    """A role for a server that runs already. Crosswind puts a proxy in front of it, and neither starts nor ends it.

        class Shop(crosswind.System):
            roles = {"db": crosswind.External("127.0.0.1:5432")}

    address: "host:port", a URL with a port, or the host if `port` is given
    parser:  a subclass of crosswind.Parser that names its exchanges
    """

    def __init__(self, address: str, port: int | str | None = None, *, parser: type | None = None) -> None:
        try:
            url = urlsplit(address if "://" in str(address) else f"//{address}")
            host = url.hostname
            port_number = int(port or url.port or 0)
        except ValueError:
            host = None
            port_number = 0
        if not host or not 0 < port_number < 2**16:
            # The message leaves out the address, which may hold a password.
            raise ValueError('External needs a host and a port, such as External("localhost:5432")')
        self.host = host
        self.ports = {"main": port_number}
        self.parser = parser
