"""The differences between two states, by table and row, and the display of rows without their secrets."""

from __future__ import annotations

import re
from collections import defaultdict, deque
from collections.abc import Collection
from dataclasses import dataclass
from itertools import zip_longest
from typing import Literal
from urllib.parse import unquote

from crosswind.applications.stores.masks import (
    LONG_IN_URL,
    TIME,
    Fact,
    Leaf,
    View,
    leaves,
    without_tokens,
    written,
)
from crosswind.reports.secrets import HIDDEN, hide, is_secret_field, is_secret_table
from crosswind.reports.words import shorten

_PASSWORD_HASH = re.compile(r"\$\w[\w-]*\$\S+|\b(?:pbkdf2|argon2|scrypt|bcrypt|md5|sha\d+)\w*[$:]\S+")
_MAX_SHOWN_VALUES = 16
_MAX_VALUE_LENGTH = 60
# Only so much of a value is searched for secrets, and can be shown. It covers the texts of files, objects and mails.
_MAX_REDACTED_LENGTH = 100_000
_MAX_COMPARED_PAIRS = 10_000
# Parts of a URL that would look like a token with what follows: a port before a path, and a name before a time.
_URL_SEPARATOR = re.compile(r"((?<=://)[\w.-]+:\d{1,5}(?=/)|(?<=[?&])[A-Za-z_-]+=(?=\d{10}(?![\w+/=%-])))")
# {a kind of store: the columns that earlier releases did not read}
_LATER_COLUMNS = {"smtp": ("headers", "links", "attached", "more_text"), "file": ("mode", "owner")}
_FIELD = re.compile(r"[^\W\d]+(?:-[^\W\d]+)*")


@dataclass(frozen=True)
class Difference:
    """One difference between the actual and the expected rows of a table.

    count: the number of rows with this difference
    paths: the columns that differ, if the kind is "different"
    kind:  "link" is a row that refers to another new row than expected; "offset" are new rows that sum to zero
    """

    table: str
    kind: Literal["missing", "doubled", "extra", "different", "link", "offset"]
    got: Fact | None
    wanted: Fact | None
    count: int = 1
    paths: tuple[str, ...] = ()
    # For a link: the row that it leads to, and the row that it should lead to.
    targets: tuple[str, ...] = ()

    @property
    def fact(self) -> Fact:
        fact = self.got or self.wanted
        assert fact
        return fact

    @property
    def columns(self) -> tuple[str, ...]:
        """Return the paths that differ, or () if a whole row does."""
        if (self.got and self.wanted) or self.fact.kind == "insert":
            return self.paths
        return tuple(sorted({path for path, _ in (*self.fact.values, *self.fact.renewed)}))

    @property
    def baseline_columns(self) -> list[str]:
        """Return the columns that an entry of a baseline must name.

        An entry for a mail's text or a file's content was written without the links or the mode that differ with it.
        So these count only where nothing else differs.
        """
        names = column_names(self.columns)
        later = _LATER_COLUMNS.get(self.fact.change.store, ())
        return [name for name in names if name.partition(".")[0] not in later] or names

    @property
    def is_renewal(self) -> bool:
        """Tell whether only renewed times differ."""
        value_paths = {path for fact in (self.got, self.wanted) if fact for path, _ in fact.values}
        return bool(self.columns) and value_paths.isdisjoint(self.columns)

    @property
    def is_surplus(self) -> bool:
        return self.kind in ("extra", "doubled") and self.fact.kind == "insert"

    @property
    def effect(self) -> str:
        """Return the kind, or "lost" or "kept" if a row is wrongly deleted or wrongly not deleted."""
        if self.got and self.got.kind == "delete":
            return "lost"
        return "kept" if self.wanted and self.wanted.kind == "delete" else self.kind

    def __str__(self) -> str:
        """Describe the difference without row values, so that the text is the same in every run."""
        columns = ", ".join(f"`{name}`" for name in column_names(self.columns)[:3])
        texts = {
            "different": f"differs in {columns or 'a row'}",
            "doubled": "has the row twice",
            "missing": "lacks an update" if columns else "lacks a row",
            "extra": "has an extra update" if columns else "has an extra row",
            "lost": "has lost a row",
            "kept": "still has a row",
            "link": f"refers to the wrong row in {columns}",
            "offset": "has extra rows that sum to zero",
        }
        return f"`{self.table}` {texts[self.effect]}"

    def rows(self) -> tuple[str, str]:
        """Return what happened to the row, and what was expected, without secrets."""
        absent = "no such row" if self.fact.kind == "insert" else "no change"
        got = show(self.got, self.paths, self.wanted) if self.got else absent
        if self.kind == "doubled":
            return f"{got} ({self.count} more than expected)", got
        wanted = show(self.wanted, self.paths, self.got) if self.wanted else absent
        if self.targets:
            actual_target, expected_target = self.targets
            got = f"{got} -> {actual_target}"
            wanted = f"{wanted} -> {expected_target}"
        return got, wanted


def column_names(paths: Collection[str]) -> list[str]:
    """Return paths without their parts that are data, such as the members of a set or the places in a list."""
    names = set()
    for path in paths:
        column, *inner = path.split(".")
        fields = () if column in ("set", "zset") or "@" in path else inner
        names.add(".".join([column, *(field if _FIELD.fullmatch(field) else "#" for field in fields)]))
    return sorted(names)


def differences(got: View, wanted: View) -> list[Difference]:
    """Return the differences between `got` and `wanted`. Pair each unexpected row with the most similar missing row."""
    if got is wanted:
        return []
    # A view is a Counter of row changes. So `wanted - got` holds the changes that `wanted` has more often than `got`.
    missing = wanted - got
    surplus = got - wanted
    # Only changes with the same table and key can be paired. All new rows of a table have the key "".
    missing_by_row: dict[tuple[str, str], deque[Fact]] = defaultdict(deque)
    for fact in sorted(missing, key=_sort_key):
        missing_by_row[fact.table, fact.key].append(fact)

    def distance_to_nearest(fact: Fact) -> tuple[int, ...]:
        return min((_distance(fact, other) for other in missing_by_row[fact.table, fact.key]), default=())

    # The most similar rows are paired first. If there are too many to compare, they are paired in their sorted order.
    surplus_facts = sorted(surplus, key=_sort_key)
    pairs_by_similarity = len(surplus_facts) * len(missing) <= _MAX_COMPARED_PAIRS
    if pairs_by_similarity:
        surplus_facts.sort(key=distance_to_nearest)

    result = []
    for fact in surplus_facts:
        unpaired_count = surplus[fact]
        candidates = missing_by_row[fact.table, fact.key]
        while unpaired_count and candidates:
            if pairs_by_similarity:
                partner = min(candidates, key=lambda candidate: _distance(fact, candidate))
            else:
                partner = candidates[0]
            pair_count = min(unpaired_count, missing[partner])
            result.append(
                Difference(
                    fact.table, "different", fact, partner, pair_count, _differing_paths(fact, partner)
                )
            )
            unpaired_count -= pair_count
            missing[partner] -= pair_count
            if not missing[partner]:
                candidates.remove(partner)
        # A surplus row without a partner is doubled if it was expected, but less often, and otherwise extra.
        if unpaired_count and fact in wanted:
            result.append(Difference(fact.table, "doubled", fact, fact, unpaired_count))
        elif unpaired_count:
            result.append(Difference(fact.table, "extra", fact, None, unpaired_count))

    for unpaired_facts in missing_by_row.values():
        result += [Difference(fact.table, "missing", None, fact, missing[fact]) for fact in unpaired_facts]
    return sorted(result, key=lambda difference: difference.table)


def show(fact: Fact, first: Collection[str] = (), beside: Fact | None = None) -> str:
    """Format a row change as one line without secrets, such as "update id=1, balance=90 (was 100)".

    first: the columns or JSON paths to show first
    beside: the row with which this one is compared. A long value is cut around its first difference from that row
    """
    change = fact.change
    other_row = dict(leaves(beside.change.new)) if beside else {}
    old = dict(leaves(change.old))
    if old:
        new = dict(leaves(change.new))
    else:
        # For a new row, `written` leaves out the columns that are not judged, such as the headers of a stub's call.
        _, new = written(change)
    is_update = bool(old and new)
    row = old | new

    def is_key_column(path: str, leaf: Leaf) -> bool:
        """Guess whether a column is in the primary key: it is the first that holds one of the key's values."""
        return leaf in fact.key.split(",") and path == next(other for other in row if row[other] == leaf)

    # An update shows its key, the values that have changed, and the values that the caller asks for. An insert or a
    # delete shows all values. Paths in `first` are sorted to the front.
    texts = []
    for path in sorted(row, key=lambda path: without_tokens(path) not in first):
        new_leaf = new.get(path) if new else old[path]
        old_leaf = old.get(path)
        new_text = _redacted(fact.table, path, new_leaf)
        old_text = _redacted(fact.table, path, old_leaf)
        # A long value is cut around its first difference from the row `beside`, or else from its own old value.
        other_text = _redacted(fact.table, path, other_row.get(path, old_leaf))
        excerpt = _masked_excerpt(fact, path, new_text, other_text)
        # If the two rows differ in a long value but their excerpts look the same, say so.
        is_compared = without_tokens(path) in first and path in other_row and other_row[path] != new_leaf
        is_long = len(new_text) > _MAX_VALUE_LENGTH
        if is_compared and is_long and excerpt == _masked_excerpt(fact, path, other_text, new_text):
            excerpt += " (differs in a hidden part)"
        text = f"{shorten(without_tokens(path, HIDDEN))}={excerpt}"
        if is_update and old_leaf != new_leaf:
            texts.append(f"{text} (was {_masked_excerpt(fact, path, old_text, new_text)})")
        elif is_update and is_key_column(path, new_leaf):
            texts.insert(0, text)
        elif not is_update or without_tokens(path) in first:
            texts.append(text)

    kind = "update" if is_update else fact.kind
    line = f"{kind} {', '.join(texts[:_MAX_SHOWN_VALUES])}"
    if len(texts) > _MAX_SHOWN_VALUES:
        line += f", and {len(texts) - _MAX_SHOWN_VALUES} more"
    return line


def _masked_excerpt(fact: Fact, path: str, text: str, other: str) -> str:
    """Shorten a value so that its first difference outside the masks stays visible.

    Both texts must be without secrets already, because a secret that is partly masked cannot be recognized.
    """
    if max(len(text), len(other)) > _MAX_VALUE_LENGTH:
        masked_text = fact.masked(path, text)
        masked_other = fact.masked(path, other)
        if masked_text != masked_other:
            return _excerpt(masked_text, masked_other)
    return _excerpt(text, other)


def _excerpt(text: str, other: str) -> str:
    """Shorten a text so that its first difference from another one stays visible."""
    context_length = _MAX_VALUE_LENGTH // 3
    first_difference = next((index for index, (a, b) in enumerate(zip_longest(text, other)) if a != b), 0)
    start = first_difference - context_length
    if start > context_length:
        text = f"...{text[start:]}"
    return shorten(text, _MAX_VALUE_LENGTH) or '""'


def _redacted(table: str, path: str, leaf: Leaf) -> str:
    """Return a value as it may be shown, without secrets and random tokens."""
    if leaf is None:
        return "NULL"
    # The table of a Redis key is named "server:key", where the key has lost its ids and tokens. The column "key" holds
    # the real key, which may be a secret.
    if path == "key" and ":" in table:
        return HIDDEN if is_secret_table(table) else shorten(without_tokens(leaf, HIDDEN))
    # A time is never a secret.
    if not TIME.fullmatch(leaf):
        # Secrets are recognised by the name of their column. Redis has no columns, and a path begins with the key's
        # type instead. So for a string, use the name of the key. For a hash, use the name of the field.
        if ":" in table:
            key_name = table.partition(":")[2]
            path = key_name if path == "string" else path.removeprefix("hash.")
        if is_secret_field(path, leaf, table):
            return HIDDEN
        leaf = _hide_tokens(_PASSWORD_HASH.sub(HIDDEN, hide(leaf[:_MAX_REDACTED_LENGTH])))
    return leaf


def _hide_tokens(text: str) -> str:
    """Hide random tokens, also those that are escaped for a URL."""

    def hide_escaped(word: re.Match[str]) -> str:
        decoded = unquote(word[0])
        hidden = without_tokens(decoded, HIDDEN)
        return word[0] if hidden == decoded else hidden

    parts = _URL_SEPARATOR.split(text)
    return "".join(without_tokens(LONG_IN_URL.sub(hide_escaped, part), HIDDEN) for part in parts)


def _differing_paths(one: Fact, other: Fact) -> tuple[str, ...]:
    if "delete" in (one.kind, other.kind):
        return ()
    return tuple(sorted({path for path, _ in {*one.values, *one.renewed} ^ {*other.values, *other.renewed}}))


def _distance(one: Fact, other: Fact) -> tuple[int, ...]:
    """Return the number of values that differ, and then the indices of their columns, so that no name breaks a tie."""
    columns = [path.partition(".")[0] for path in _differing_paths(one, other)]
    indices = [index for index, column in enumerate(one.change.new or ()) if column in columns]
    return len(columns), *indices


def _sort_key(fact: Fact) -> str:
    return repr((fact.table, fact.kind, fact.key, fact.values))
