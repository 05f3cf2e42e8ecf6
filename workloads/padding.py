"""Pads numbers into large values. Clients write and read a long text, and the history records only its number."""

from __future__ import annotations

from hashlib import shake_128

from crosswind.workloads.workload import Value

LEAST_BYTES = 32
_SHOWN_CHARACTERS = 24


def padded(number: int, most_bytes: int) -> str:
    """Return the long text that stands for a number: the number, an x, and hexadecimal digits derived from the number.

    The text of an even number has `most_bytes` bytes. The texts of odd numbers are shorter, so that some writes replace
    a longer value with a shorter one.
    """
    digest = shake_128(str(number).encode())
    size = most_bytes
    if number % 2 == 1:
        size -= int.from_bytes(digest.digest(4)) % (most_bytes // 2)
    return f"{number}x{digest.hexdigest(size // 2)}"[:size]


def unpadded(value: Value, most_bytes: int) -> Value:
    """Return the number that a padded text stands for.

    A padded text begins with the number's digits and an "x". Its length follows from the number and `most_bytes`.
    If the text is damaged, return a description of the damage. No client wrote that value, so checkers report it.
    """
    if value is None:
        return None
    text = str(value)
    digits = text[:_SHOWN_CHARACTERS].partition("x")[0]
    if not (digits.isascii() and digits.isdigit()):
        return f"{text[:_SHOWN_CHARACTERS]!r} (damaged, {len(text)} bytes)"
    expected_text = padded(int(digits), most_bytes)
    if text == expected_text:
        return int(digits)
    if expected_text.startswith(text):
        return f"{digits} (cut to {len(text)} bytes)"
    offset = 0
    while offset < len(expected_text) and text[offset] == expected_text[offset]:
        offset += 1
    return f"{digits} (damaged at byte {offset})"
