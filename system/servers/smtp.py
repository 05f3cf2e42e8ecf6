"""A mail server as a role. This file is also the program that its nodes run."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Sequence

from crosswind.system.interface import Node


class Smtp:
    """A role that accepts any login and any mail, without TLS, and delivers nothing."""

    ports = {"smtp": 11025}
    requires = {"aiosmtpd": "pip install aiosmtpd"}

    def __init__(self, *, port: int = 11025) -> None:
        self.ports = {"smtp": port}

    def start(self, node: Node, nodes: Sequence[Node]) -> list[object]:
        # -P keeps this folder, whose files are named like libraries, out of the path of imports.
        return [sys.executable, "-P", __file__, node.listen["smtp"].host, node.listen["smtp"].port]


async def _serve(host: str, port: int) -> None:
    """Run an SMTP server that accepts every login and every mail, and keeps none."""
    from aiosmtpd.smtp import SMTP, AuthResult

    def session() -> SMTP:
        return SMTP(
            object(),  # A handler without any methods accepts everything.
            hostname="localhost",
            enable_SMTPUTF8=True,
            auth_require_tls=False,
            authenticator=lambda *_: AuthResult(success=True),
            # An application's pooled connection may be idle for a long time while other requests are tested.
            timeout=24 * 3600,
        )

    SMTP.line_length_limit = 1 << 20  # usual servers accept longer lines than the standard allows
    server = await asyncio.get_running_loop().create_server(session, host, port)
    await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(_serve(sys.argv[1], int(sys.argv[2])))
