"""Logs in to PostgreSQL and MySQL without their drivers, which the supervisor does not have."""

from __future__ import annotations

import base64
import hashlib
import hmac
import itertools
import os
from collections.abc import Awaitable, Callable

# Sends a request, and returns the reply once it is whole, or matches a pattern.
Ask = Callable[[bytes, bytes], Awaitable[bytes]]

# The codes of PostgreSQL's authentication requests.
_CLEARTEXT = 3
_MD5 = 5
_SASL = 10
_SASL_CONTINUE = 11
_ASKS_FOR_MORE = rb"(?s)^R.{4}\0{3}[\3\5\12\13]"
# The capabilities LONG_PASSWORD, PROTOCOL_41, SECURE_CONNECTION and PLUGIN_AUTH; the largest packet; utf8.
_MYSQL_LOGIN = (0x88201).to_bytes(4, "little") + (2**24).to_bytes(4, "little") + b"\x21" + bytes(23)
_NATIVE = b"mysql_native_password"
# The server's turn is over unless it has only said that it knows the password's hash, since OK follows that.
_MYSQL_TURN = rb"(?s)^.{4}(\xfe|\x01\x04|\x01-.*END PUBLIC KEY-+\n)"


async def postgres(ask: Ask, user: bytes, password: bytes) -> bool:
    """Return whether the server admits the user to the database `postgres`."""

    async def send(kind: bytes, body: bytes) -> bytes:
        return await ask(kind + (len(body) + 4).to_bytes(4) + body, _ASKS_FOR_MORE)

    reply = await send(b"", b"\0\3\0\0user\0%b\0database\0postgres\0\0" % user)
    nonce = os.urandom(18)
    while (
        password and reply.startswith(b"R") and (answer := postgres_answer(reply[5:], user, password, nonce))
    ):
        reply = await send(b"p", answer)
    return reply.endswith(b"Z\0\0\0\5I")


def postgres_answer(request: bytes, user: bytes, password: bytes, nonce: bytes) -> bytes | None:
    """Return the response to a PostgreSQL authentication request, or None if the request needs no password.

    request: the body of the server's message
    nonce:   random bytes, which must stay the same during one login
    """
    method = int.from_bytes(request[:4])
    data = request[4:]
    first = b"n=,r=" + base64.b64encode(nonce)
    if method == _CLEARTEXT:
        return password + b"\0"
    if method == _MD5:
        stored = hashlib.md5(password + user).hexdigest().encode()
        return b"md5%b\0" % hashlib.md5(stored + data).hexdigest().encode()
    if method == _SASL:
        return b"SCRAM-SHA-256\0" + (len(first) + 3).to_bytes(4) + b"n,," + first
    return _scram_proof(password, first, data) if method == _SASL_CONTINUE else None


def _scram_proof(password: bytes, first: bytes, challenge: bytes) -> bytes:
    """Return the client's final message (RFC 5802)."""
    said = {it[:1]: it[2:] for it in challenge.split(b",")}
    salted = hashlib.pbkdf2_hmac("sha256", password, base64.b64decode(said[b"s"]), int(said[b"i"]))
    key = hmac.digest(salted, b"Client Key", "sha256")
    final = b"c=biws,r=" + said[b"r"]
    signature = hmac.digest(hashlib.sha256(key).digest(), b",".join([first, challenge, final]), "sha256")
    return final + b",p=" + base64.b64encode(_xor(key, signature))


async def mysql(ask: Ask, user: bytes, password: bytes) -> bool:
    """Return whether the server admits the user, by mysql_native_password or caching_sha2_password."""
    greeting = (await ask(b"", _MYSQL_TURN))[5:].partition(b"\0")[2]
    nonce = greeting[4:12] + greeting[31:43]
    proof = _scramble(_NATIVE, password, nonce)
    login = _MYSQL_LOGIN + user + b"\0" + bytes([len(proof)]) + proof + _NATIVE + b"\0"
    reply = await ask(packet(1, login), _MYSQL_TURN)
    if reply[4:5] == b"\xfe":  # the user has another method
        method, _, nonce = reply[5:].partition(b"\0")
        nonce = nonce[:20]
        reply = await ask(packet(3, _scramble(method, password, nonce)), _MYSQL_TURN)
    if reply[4:6] == b"\1\4":  # the user's first login since the server has started
        key = (await ask(packet(5, b"\2"), _MYSQL_TURN))[5:]
        if b"PUBLIC KEY" not in key:
            return False
        reply = await ask(packet(7, _encrypt(_xor(password + b"\0", nonce), key)), _MYSQL_TURN)
    return reply[4:5] == b"\0" or (reply[4:6] == b"\1\3" and reply[10:11] == b"\0")


def packet(sequence: int, payload: bytes) -> bytes:
    """Build a MySQL packet from a sequence number and a payload."""
    return len(payload).to_bytes(3, "little") + bytes([sequence]) + payload


def _scramble(method: bytes, password: bytes, nonce: bytes) -> bytes:
    digest = hashlib.sha1 if method == _NATIVE else hashlib.sha256
    once = digest(password).digest()
    twice = digest(once).digest()
    salted = digest(nonce + twice if method == _NATIVE else twice + nonce).digest()
    return _xor(once, salted) if password else b""


def _encrypt(message: bytes, pem: bytes) -> bytes:
    """Encrypt a message with RSA-OAEP (RFC 8017). The key must have at least 2,048 bits and the exponent 65537."""

    def masked(data: bytes, seed: bytes) -> bytes:
        return _xor(data, b"".join(hashlib.sha1(seed + it.to_bytes(4)).digest() for it in range(len(data))))

    modulus = base64.b64decode(pem.split(b"-----")[2])[33:-5]
    seed = os.urandom(20)
    block = masked(hashlib.sha1().digest() + (b"\1" + message).rjust(len(modulus) - 41, b"\0"), seed)
    padded = int.from_bytes(masked(seed, block) + block)
    return pow(padded, 65537, int.from_bytes(modulus)).to_bytes(len(modulus))


def _xor(data: bytes, key: bytes) -> bytes:
    return bytes(a ^ b for a, b in zip(data, itertools.cycle(key)))
