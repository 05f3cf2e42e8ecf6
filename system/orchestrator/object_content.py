"""The content of an object, calculated from the object's number and size.

Clients therefore need not send the content to workers, and they know what a read must return.
"""

from __future__ import annotations

import hashlib


def content(number: int, size_bytes: int) -> bytes:
    """Return the object's body."""
    return hashlib.shake_128(str(number).encode()).digest(size_bytes)


def md5(data: bytes) -> str:
    """Return the MD5 checksum in hex. It is the ETag of an S3 object that was put in one piece."""
    return hashlib.md5(data, usedforsecurity=False).hexdigest()
