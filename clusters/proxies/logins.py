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
# An authentication request with one of these codes.
_ASKS_FOR_MORE = rb"(?s)^R.{4}\0{3}[\3\5\12\13]"
# A ReadyForQuery with the status "idle".
_READY = b"Z\0\0\0\5I"
# The capabilities LONG_PASSWORD, PROTOCOL_41, SECURE_CONNECTION and PLUGIN_AUTH; the largest packet; utf8.
_MYSQL_LOGIN = (0x88201).to_bytes(4, "little") + (2**24).to_bytes(4, "little") + b"\x21" + bytes(23)
_NATIVE = b"mysql_native_password"
# A packet of MySQL has a header of four bytes. The server's payloads during a login start in these ways.
_HEADER_BYTES = 4
_OK = b"\0"
_SWITCH_METHOD = b"\xfe"
_HASH_IS_CACHED = b"\1\3"
_NEEDS_PASSWORD = b"\1\4"
# The client's request for the server's RSA key.
_SEND_PUBLIC_KEY = b"\2"
_SHA1_BYTES = 20
# Matches the replies after which the server waits for us: a switch of method, a request for the password, or its public
# key. It does not match _HASH_IS_CACHED, because the server goes on to send its verdict after that.
_MYSQL_TURN = rb"(?s)^.{4}(\xfe|\x01\x04|\x01-.*END PUBLIC KEY-+\n)"


async def postgres(ask: Ask, user: bytes, password: bytes) -> bool:
    """Log in to the database `postgres`, and return whether the server admits the user.

    ask(request, pattern): sends bytes, and returns the reply once it is complete or matches the pattern
    """

    async def send(kind: bytes, body: bytes) -> bytes:
        # A message is its kind, a size that counts its own four bytes, and its body.
        return await ask(kind + (len(body) + 4).to_bytes(4) + body, _ASKS_FOR_MORE)

    # The startup message has no kind. It starts with the protocol's version, 3.0.
    reply = await send(b"", b"\0\3\0\0user\0%b\0database\0postgres\0\0" % user)
    nonce = os.urandom(18)
    while password and reply.startswith(b"R"):  # an authentication request
        body = reply[5:]  # It follows the kind (1 byte) and the size (4).
        answer = postgres_answer(body, user, password, nonce)
        if not answer:
            break
        reply = await send(b"p", answer)  # "p" is the kind of all answers to an authentication request.
    return reply.endswith(_READY)


def postgres_answer(request: bytes, user: bytes, password: bytes, nonce: bytes) -> bytes | None:
    """Return the response to a PostgreSQL authentication request.

    Return None if the request only says that the login has succeeded, or names a method that is not supported here.

    request: the body of the server's message
    nonce:   random bytes, which must stay the same during one login
    """
    method = int.from_bytes(request[:4])
    data = request[4:]
    # SCRAM's first message has the user's name ("n="), which PostgreSQL ignores, and the client's nonce ("r=").
    first_message = b"n=,r=" + base64.b64encode(nonce)
    if method == _CLEARTEXT:
        return password + b"\0"
    if method == _MD5:
        stored_hash = hashlib.md5(password + user).hexdigest().encode()
        return b"md5%b\0" % hashlib.md5(stored_hash + data).hexdigest().encode()  # `data` is the salt.
    if method == _SASL:
        initial_response = b"n,," + first_message  # "n" says that the client does not bind to a TLS channel
        return b"SCRAM-SHA-256\0" + len(initial_response).to_bytes(4) + initial_response
    return _scram_proof(password, first_message, data) if method == _SASL_CONTINUE else None


def _scram_proof(password: bytes, first_message: bytes, challenge: bytes) -> bytes:
    """Return the client's final message (RFC 5802)."""
    # The challenge has the form "r=nonce,s=salt,i=iterations".
    attributes = {attribute[:1]: attribute[2:] for attribute in challenge.split(b",")}
    salt = base64.b64decode(attributes[b"s"])
    salted_password = hashlib.pbkdf2_hmac("sha256", password, salt, int(attributes[b"i"]))
    client_key = hmac.digest(salted_password, b"Client Key", "sha256")
    stored_key = hashlib.sha256(client_key).digest()

    final_without_proof = b"c=biws,r=" + attributes[b"r"]  # "biws" is "n,," in base64
    signature = hmac.digest(stored_key, b",".join([first_message, challenge, final_without_proof]), "sha256")
    return final_without_proof + b",p=" + base64.b64encode(_xor(client_key, signature))


async def mysql(ask: Ask, user: bytes, password: bytes) -> bool:
    """Log in by mysql_native_password or caching_sha2_password, and return whether the server admits the user.

    ask(request, pattern): sends bytes, and returns the reply once it is complete or matches the pattern
    """

    async def send(data: bytes) -> bytes:
        """Send a packet, and return the reply without the header of its first packet."""
        reply = await ask(data, _MYSQL_TURN)
        return reply[_HEADER_BYTES:]

    # The server speaks first. Its nonce is in two parts, among the fields that follow its version.
    greeting = await send(b"")
    _, _, fields = greeting[1:].partition(b"\0")
    nonce = fields[4:12] + fields[31:43]

    # Both sides number the packets of a login in turn, so ours are 1, 3, 5 and 7.
    proof = _scramble(_NATIVE, password, nonce)
    login = _MYSQL_LOGIN + user + b"\0" + bytes([len(proof)]) + proof + _NATIVE + b"\0"
    reply = await send(packet(1, login))
    if reply.startswith(_SWITCH_METHOD):  # the user has another method
        method, _, nonce = reply[1:].partition(b"\0")
        nonce = nonce[:20]  # A zero byte follows the 20 bytes of the new nonce.
        reply = await send(packet(3, _scramble(method, password, nonce)))
    if reply.startswith(_NEEDS_PASSWORD):
        # This is the user's first login since the server has started. The server then wants the password itself,
        # encrypted with its RSA key.
        key_reply = await send(packet(5, _SEND_PUBLIC_KEY))
        public_key = key_reply[1:]  # One byte for the kind of packet comes first.
        if b"PUBLIC KEY" not in public_key:
            return False
        reply = await send(packet(7, _encrypt(_xor(password + b"\0", nonce), public_key)))
    if reply.startswith(_HASH_IS_CACHED):  # the verdict is in the next packet
        reply = reply[len(_HASH_IS_CACHED) + _HEADER_BYTES :]
    return reply.startswith(_OK)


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
        """Return the data, XORed with the mask that MGF1 derives from the seed."""
        # This derives more of the mask than needed, and `_xor` uses only as many bytes as the data has.
        mask = b"".join(hashlib.sha1(seed + counter.to_bytes(4)).digest() for counter in range(len(data)))
        return _xor(data, mask)

    # In the DER of such a key, 33 bytes come before the modulus, and the five bytes of the exponent after it.
    base64_key = pem.split(b"-----")[2]  # It stands between the BEGIN line and the END line.
    der = base64.b64decode(base64_key)
    modulus = der[33:-5]
    seed = os.urandom(_SHA1_BYTES)
    # The encoded message is as long as the modulus. It has a zero byte, the masked seed, and the masked block.
    # The block is the hash of an empty label, zeros as padding, the byte 1, and the message.
    padded_message = (b"\1" + message).rjust(len(modulus) - 1 - 2 * _SHA1_BYTES, b"\0")
    block = masked(hashlib.sha1().digest() + padded_message, seed)
    padded = int.from_bytes(masked(seed, block) + block)  # As a number, it needs no leading zero byte.
    return pow(padded, 65537, int.from_bytes(modulus)).to_bytes(len(modulus))


def _xor(data: bytes, key: bytes) -> bytes:
    return bytes(a ^ b for a, b in zip(data, itertools.cycle(key)))
