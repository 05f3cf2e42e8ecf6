"""Says how one state differs from another, by table and row, and shows rows without their secrets."""

from __future__ import annotations

import re
from collections.abc import Collection
from dataclasses import dataclass
from typing import Literal

from crosswind.harness.explore.state.masks import TIME, Fact, Leaf, View, leaves, without_tokens
from crosswind.reports.secrets import HIDDEN, hide
from crosswind.reports.words import shorten

_SECRET = re.compile(
    r"pass(?!e[dn])|pwd|secret|token|credential|signature|cookie|session|digest|hash|salt|crypt|csrf|nonce|verifier"
    r"|(?:api|access|private|signing)key|(?<![a-z])(?:auth|authorization|key|[th]?otp|pin|cvv|cvc|sid|ssn)(?![a-z])"
    r"|(?:recovery|backup|reset|verification|confirmation|login|invite)_?code",
    re.IGNORECASE,
)
# The keys and the values of such a table are secret, whatever their columns are called.
_SECRET_TABLE = re.compile(r"sess(?:ion|\b)|token|secret|credential|passw|api_?key|otp", re.IGNORECASE)
_PLAIN = re.compile(r"-?\d{1,4}|true|false|\{\}|\[\]|")
_PASSWORD_HASH = re.compile(r"\$\w[\w-]*\$\S+|\b(?:pbkdf2|argon2|scrypt|bcrypt|md5|sha\d+)\w*[$:]\S+")
_MOST_VALUES, _MOST_CHARACTERS = 16, 60


@dataclass(frozen=True)
class Difference:
    """One difference between the actual and the expected rows of a table.

    count: the number of rows with this difference. paths: the columns that differ, if the kind is "different"
    """

    table: str
    kind: Literal["missing", "doubled", "extra", "different"]
    got: Fact | None
    wanted: Fact | None
    count: int = 1
    paths: tuple[str, ...] = ()

    def __str__(self) -> str:
        """Describe the difference without row values, so that the text is the same in every run."""
        fact = self.got or self.wanted
        assert fact
        if self.kind == "different":
            columns = ", ".join(dict.fromkeys(f"`{path}`" for path in self.paths[:3]))
            said = f"differs in {columns}" if columns else "has another change of the row"
            if self.wanted and "delete" in (fact.kind, self.wanted.kind):
                said = "has lost a row" if fact.kind == "delete" else "still has a row"
        elif self.kind == "doubled":
            said = "has the row twice" if fact.kind == "insert" else "has lost the row twice"
        elif self.kind == "missing":
            said = {"insert": "lacks a row", "delete": "still has a row"}.get(fact.kind, "lacks an update")
        else:
            words = {"insert": "has an extra row", "delete": "has lost a row"}
            said = words.get(fact.kind, "has an extra update")
        return f"`{self.table}` {said}"

    def rows(self) -> tuple[str, str]:
        """Return what happened to the row, and what was expected, without secrets."""
        got = show(self.got, self.paths) if self.got else "no change"
        if self.kind == "doubled":
            return f"{got} ({self.count} more than expected)", got
        return got, show(self.wanted, self.paths) if self.wanted else "no change"


def differences(got: View, wanted: View) -> list[Difference]:
    """Return the differences between `got` and `wanted`. Pair each unexpected row with the most similar missing row."""
    missing, found = wanted - got, []
    for fact, surplus in sorted((got - wanted).items(), key=lambda it: _order(it[0])):
        count = surplus
        while count and (near := [it for it in missing if (it.table, it.key) == (fact.table, fact.key)]):
            other = min(near[:100], key=lambda it: (len(_paths(fact, it)), _order(it)))
            both = min(count, missing[other])
            found.append(Difference(fact.table, "different", fact, other, both, _paths(fact, other)))
            count, missing[other] = count - both, missing[other] - both
            if not missing[other]:
                del missing[other]
        if count and fact in wanted:
            found.append(Difference(fact.table, "doubled", fact, fact, count))
        elif count:
            found.append(Difference(fact.table, "extra", fact, None, count))
    found += [Difference(it.table, "missing", None, it, missing[it]) for it in sorted(missing, key=_order)]
    return sorted(found, key=lambda it: it.table)


def show(fact: Fact, first: Collection[str] = ()) -> str:
    """Format a row change as one line without secrets, such as "update id=1, balance=90 (was 100)".

    first: the columns or JSON paths to show first
    """
    old, new = dict(leaves(fact.change.old)), dict(leaves(fact.change.new))
    is_update, row, said = bool(old and new), old | new, []
    for path in sorted(row, key=lambda it: without_tokens(it) not in first):
        now = new.get(path) if new else old[path]
        text = f"{shorten(without_tokens(path, HIDDEN))}={_value(fact.table, path, now)}"
        if is_update and old.get(path) != now:
            said.append(f"{text} (was {_value(fact.table, path, old.get(path))})")
        elif is_update and now in fact.key.split(",") and path == next(it for it in row if row[it] == now):
            said.insert(0, text)
        elif not is_update or without_tokens(path) in first:
            said.append(text)
    more = f", and {len(said) - _MOST_VALUES} more" if len(said) > _MOST_VALUES else ""
    return f"{'update' if is_update else fact.kind} {', '.join(said[:_MOST_VALUES])}{more}"


def _value(table: str, path: str, leaf: Leaf) -> str:
    if leaf is None:
        return "NULL"
    if path == "key" and ":" in table:  # of Redis. The table's name is this key without its secret parts
        return HIDDEN if _SECRET_TABLE.search(table) else shorten(without_tokens(leaf, HIDDEN))
    if not TIME.fullmatch(leaf) and leaf not in ("", "true", "false"):
        # The name of a key of Redis says what the name of a column does.
        is_named = _SECRET.search(path) or (path == "string" and _SECRET.search(table.partition(":")[2]))
        if is_named or (_SECRET_TABLE.search(table) and not _PLAIN.fullmatch(leaf)):
            return HIDDEN
        leaf = without_tokens(_PASSWORD_HASH.sub(HIDDEN, hide(leaf[:10_000])), HIDDEN)
    return shorten(leaf, _MOST_CHARACTERS) or '""'


def _paths(one: Fact, other: Fact) -> tuple[str, ...]:
    if "delete" in (one.kind, other.kind):
        return ()
    return tuple(sorted({path for path, _ in {*one.values} ^ {*other.values}}))


def _order(fact: Fact) -> str:
    return repr((fact.table, fact.kind, fact.key, fact.values))
