"""Says how one state differs from another, by table and row, and shows rows without their secrets."""

from __future__ import annotations

import re
from collections import defaultdict, deque
from collections.abc import Collection
from dataclasses import dataclass
from itertools import zip_longest
from typing import Literal

from crosswind.harness.explore.state.masks import TIME, Fact, Leaf, View, leaves, without_tokens, written
from crosswind.reports.secrets import HIDDEN, hide, is_secret_field, is_secret_table
from crosswind.reports.words import shorten

_PASSWORD_HASH = re.compile(r"\$\w[\w-]*\$\S+|\b(?:pbkdf2|argon2|scrypt|bcrypt|md5|sha\d+)\w*[$:]\S+")
_MOST_VALUES = 16
_MOST_CHARACTERS = 60
_MOST_PAIRS = 10_000
# {a kind of store: the columns that earlier releases did not read}
_LATER_COLUMNS = {"smtp": ("links", "attached", "more_text"), "file": ("mode", "owner")}
_FIELD = re.compile(r"[^\W\d]+(?:-[^\W\d]+)*")


@dataclass(frozen=True)
class Difference:
    """One difference between the actual and the expected rows of a table.

    count: the number of rows with this difference. paths: the columns that differ, if the kind is "different"
    kind:  "link" is a row that refers to another new row than expected; "offset" are new rows that sum to zero
    """

    table: str
    kind: Literal["missing", "doubled", "extra", "different", "link", "offset"]
    got: Fact | None
    wanted: Fact | None
    count: int = 1
    paths: tuple[str, ...] = ()
    # Of a link: the row that it leads to, and the expected one.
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
        others = {path for it in (self.got, self.wanted) if it for path, _ in it.values}
        return bool(self.columns) and others.isdisjoint(self.columns)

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
        columns = ", ".join(f"`{it}`" for it in column_names(self.columns)[:3])
        texts = {
            "different": f"differs in {columns}",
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
            got, wanted = (f"{row} -> {it}" for row, it in zip((got, wanted), self.targets, strict=True))
        return got, wanted


def column_names(paths: Collection[str]) -> list[str]:
    """Return paths without their parts that are data, such as the members of a set or the places in a list."""
    names = set()
    for path in paths:
        column, *inner = path.split(".")
        fields = () if column in ("set", "zset") or "@" in path else inner
        names.add(".".join([column, *(it if _FIELD.fullmatch(it) else "#" for it in fields)]))
    return sorted(names)


def differences(got: View, wanted: View) -> list[Difference]:
    """Return the differences between `got` and `wanted`. Pair each unexpected row with the most similar missing row."""
    if got is wanted:
        return []
    missing = wanted - got
    found = []
    partners: dict[tuple[str, str], deque[Fact]] = defaultdict(deque)
    for fact in sorted(missing, key=_order):
        partners[fact.table, fact.key].append(fact)
    surplus = got - wanted
    facts = sorted(surplus, key=_order)
    # The most similar rows are paired first. Very many are paired in their sorted order.
    if is_few := len(facts) * len(missing) <= _MOST_PAIRS:
        facts.sort(
            key=lambda it: min((_distance(it, each) for each in partners[it.table, it.key]), default=())
        )
    for fact in facts:
        count = surplus[fact]
        near = partners[fact.table, fact.key]
        while count and near:
            other = min(near, key=lambda it: _distance(fact, it)) if is_few else near[0]
            both = min(count, missing[other])
            found.append(Difference(fact.table, "different", fact, other, both, _paths(fact, other)))
            count = count - both
            missing[other] = missing[other] - both
            if not missing[other]:
                near.remove(other)
        if count and fact in wanted:
            found.append(Difference(fact.table, "doubled", fact, fact, count))
        elif count:
            found.append(Difference(fact.table, "extra", fact, None, count))
    found += [
        Difference(it.table, "missing", None, it, missing[it]) for near in partners.values() for it in near
    ]
    return sorted(found, key=lambda it: it.table)


def show(fact: Fact, first: Collection[str] = (), beside: Fact | None = None) -> str:
    """Format a row change as one line without secrets, such as "update id=1, balance=90 (was 100)".

    first: the columns or JSON paths to show first. beside: long values are shown where they differ from this row's
    """
    change = fact.change
    others = dict(leaves(beside.change.new)) if beside else {}
    old = dict(leaves(change.old))
    new = dict(leaves(change.new)) if old else written(change)[1]
    is_update = bool(old and new)
    row = old | new
    texts = []
    for path in sorted(row, key=lambda it: without_tokens(it) not in first):
        now = new.get(path) if new else old[path]
        before = old.get(path)
        value, was, other = (_value(fact.table, path, it) for it in (now, before, others.get(path, before)))
        text = f"{shorten(without_tokens(path, HIDDEN))}={_excerpt(value, other)}"
        if is_update and before != now:
            texts.append(f"{text} (was {_excerpt(was, value)})")
        elif is_update and now in fact.key.split(",") and path == next(it for it in row if row[it] == now):
            texts.insert(0, text)
        elif not is_update or without_tokens(path) in first:
            texts.append(text)
    more = f", and {len(texts) - _MOST_VALUES} more" if len(texts) > _MOST_VALUES else ""
    return f"{'update' if is_update else fact.kind} {', '.join(texts[:_MOST_VALUES])}{more}"


def _excerpt(text: str, other: str) -> str:
    """Shorten a text so that its first difference from another one stays visible."""
    start = (
        next((at for at, (a, b) in enumerate(zip_longest(text, other)) if a != b), 0) - _MOST_CHARACTERS // 3
    )
    return shorten(f"...{text[start:]}" if start > _MOST_CHARACTERS // 3 else text, _MOST_CHARACTERS) or '""'


def _value(table: str, path: str, leaf: Leaf) -> str:
    if leaf is None:
        return "NULL"
    if path == "key" and ":" in table:  # of Redis. The table's name is this key without its secret parts
        return HIDDEN if is_secret_table(table) else shorten(without_tokens(leaf, HIDDEN))
    if not TIME.fullmatch(leaf):
        # In Redis, a path begins with the key's type, and the name of a string says what the name of a column does.
        if ":" in table:
            path = table.partition(":")[2] if path == "string" else path.removeprefix("hash.")
        if is_secret_field(path, leaf, table):
            return HIDDEN
        leaf = without_tokens(_PASSWORD_HASH.sub(HIDDEN, hide(leaf[:10_000])), HIDDEN)
    return leaf


def _paths(one: Fact, other: Fact) -> tuple[str, ...]:
    if "delete" in (one.kind, other.kind):
        return ()
    return tuple(sorted({path for path, _ in {*one.values, *one.renewed} ^ {*other.values, *other.renewed}}))


def _distance(one: Fact, other: Fact) -> tuple[int, ...]:
    """Return the number of values that differ, and then the places of their columns, so that no name breaks a tie."""
    columns = [it.partition(".")[0] for it in _paths(one, other)]
    return len(columns), *(at for at, it in enumerate(one.change.new or ()) if it in columns)


def _order(fact: Fact) -> str:
    return repr((fact.table, fact.kind, fact.key, fact.values))
