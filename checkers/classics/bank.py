"""Checks a bank: transfers move money between accounts, so every read of all balances must have the same sum.

This follows Jepsen's bank test. A read returns a mapping from account to balance, or a list of balances for the
accounts 0, 1, 2 and so on. The value of a transfer has the fields `from` and `to`. A read may lack an account, since
some systems drop empty accounts. In that case only the sum is checked.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import dataclass
from decimal import Decimal
from fractions import Fraction
from typing import Any

from crosswind.checkers.classics.calls import acknowledged, is_recorded, named, number, precedes
from crosswind.checkers.history import Call, History, HistoryError, Op
from crosswind.checkers.op import is_list
from crosswind.checkers.verdict import Anomaly, Verdict, conclude
from crosswind.checkers.words import count, listed

NAME = "bank"
# The error of a transfer by SqlClient, which never deletes an account. The account follows.
_NOT_FOUND = "the SQL client found no single balance for account "
Sum = int | Fraction


def bank(
    history: History,
    *,
    total: Sum | float | None = None,
    accounts: Collection[Any] | None = None,
    initial: Any = None,
    negative_balances: bool = False,
) -> Verdict:
    """Check that the balances in every read add up to the same total.

    initial: the initial balances, in the form that a read returns. They determine `total` and `accounts`
    total, accounts: the expected sum and accounts. By default they come from the run's facts ("total_amount",
        "accounts"), or else from the first complete read and from the accounts that transfers name

    Raises HistoryError if a read has no balances, or if a balance is not a number.
    """
    if initial is not None:
        balances = _balances(initial)
        if balances is None or not all(type(each) in (int, float) for each in balances.values()):
            raise HistoryError(
                f"{NAME} cannot have the initial state {initial!r:.60};"
                " expected an object that maps accounts to balances"
            )
        total = sum(map(_exact, balances.values()))
        accounts = balances
    calls = list(history.calls())
    reads = [_Read.of(*pair) for pair in acknowledged(calls, "read") if is_recorded(history, pair[1])]
    books = _books(history, calls, reads, total, accounts)
    moved = [call for call in calls if call.invoke.f == "transfer" and call.type != "fail"]
    wrong = [anomaly for read in reads if (anomaly := _wrong(read, books, negative_balances)) is not None]
    # The read that the sum was learned from cannot contradict it.
    enough = 1 if books.source is None else 2
    return conclude(
        NAME,
        f"{count(len(reads), 'read')}, each with {_shown(books.total)} in all, over"
        f" {count(len(moved), 'transfer')}",
        anomalies=[*wrong, *_not_found(calls)],
        vacuous=[
            *(
                [f"{count(len(reads), 'read')} of the accounts, too few to compare"]
                if len(reads) < enough
                else []
            ),
            *([] if moved else ["no transfer can have happened"]),
            *(["no read shows an account"] if reads and not any(read.balances for read in reads) else []),
        ],
        warnings=_unmoved(reads, moved),
        evidence={
            "total": books.total if isinstance(books.total, int) else _shown(books.total),
            "accounts": sorted(books.accounts),
            "reads": len(reads),
            "reads_without_some_account": sum(not books.accounts <= read.balances.keys() for read in reads),
            "transfers": len(moved),
            "transfers_acknowledged": sum(call.type == "ok" for call in moved),
        },
    )


@dataclass(frozen=True, slots=True)
class _Read:
    """A read of the bank. `balances` is keyed by the account's name as a string, as in JSON."""

    invoke: Op
    balances: dict[str, Sum | None]

    @classmethod
    def of(cls, invoke: Op, done: Op) -> _Read:
        balances = _balances(done.value)
        if balances is None:
            raise HistoryError(
                f"op {done.index}: a read of the bank returned {done.value!r:.60};"
                " expected an object that maps accounts to balances"
            )
        return cls(invoke, {str(name): _amount(done, balance) for name, balance in balances.items()})

    @property
    def total(self) -> Sum:
        return sum((balance for balance in self.balances.values() if balance is not None), start=0)

    @property
    def nils(self) -> list[str]:
        return sorted(name for name, balance in self.balances.items() if balance is None)


@dataclass(frozen=True, slots=True)
class _Books:
    """The total and the accounts that every read must show.

    source: the read that determined the total; None if the total was given, or if no read is complete
    """

    total: Sum | None
    accounts: frozenset[str]
    source: Op | None


def _balances(value: Any) -> dict[Any, Any] | None:
    """Convert the value of a read to a dict from account to balance. Return None if it is neither a list nor a dict."""
    return dict(enumerate(value)) if is_list(value) else value if isinstance(value, dict) else None


def _amount(op: Op, balance: Any) -> Sum | None:
    return None if balance is None else _exact(number(op, balance))


def _exact(value: Sum | float) -> Sum:
    """Convert a float to an exact fraction, so that 0.1 and 0.2 add up to exactly 0.3."""
    return value if isinstance(value, int) else Fraction(str(value))


def _shown(total: Sum | None) -> str:
    if isinstance(total, Fraction):
        return f"{(Decimal(total.numerator) / Decimal(total.denominator)).normalize():f}"
    return str(total)


def _books(
    history: History,
    calls: list[Call],
    reads: list[_Read],
    total: Sum | float | None,
    accounts: Collection[Any] | None,
) -> _Books:
    total = history.facts.get("total_amount") if total is None else total
    accounts = history.facts.get("accounts") if accounts is None else accounts
    known = frozenset(map(str, accounts) if accounts is not None else _in_use(calls, reads[:1]))
    if total is not None:
        return _Books(_exact(total), known, None)
    whole = next((read for read in reads if not read.nils), None)
    return _Books(None, known, None) if whole is None else _Books(whole.total, known, whole.invoke)


def _in_use(calls: list[Call], reads: list[_Read]) -> Iterator[str]:
    for read in reads:
        yield from read.balances
    for call in calls:
        value = call.invoke.value
        if call.invoke.f == "transfer" and isinstance(value, dict):
            yield from (str(value[end]) for end in ("from", "to") if end in value)


def _wrong(read: _Read, books: _Books, negative_balances: bool) -> Anomaly | None:
    """Return the most serious anomaly of a read, ranked as in Jepsen's bank test, or None if the read is correct."""
    op = read.invoke
    strange = sorted(read.balances.keys() - books.accounts)
    below = sorted(name for name, balance in read.balances.items() if balance is not None and balance < 0)
    ops: tuple[int, ...] = (op.index,)
    if strange:
        kind = "unexpected-account"
        message = f"shows {_some(strange)}, which the bank does not have"
    elif read.nils:
        kind = "nil-balance"
        message = f"shows no balance for {_some(read.nils)}"
    elif read.total != books.total:
        kind = "wrong-total"
        message = f"shows {_shown(read.total)} in all; it should be {_shown(books.total)}"
        if books.source is not None:
            message += f", as in the first, {named(books.source)}"
            ops = (books.source.index, op.index)
    elif below and not negative_balances:
        balances = listed(f"{name} at {_shown(read.balances[name])}" for name in below[:8])
        kind = "negative-balance"
        message = f"shows {balances}, below zero"
    else:
        return None
    return Anomaly(kind, f"{named(op)} (process {op.process}) {message}", ops, time_ns=op.time_ns)


def _not_found(calls: list[Call]) -> Iterator[Anomaly]:
    """Report the transfers that missed an account which an earlier read had shown.

    Reads scan the table, so they do not show that an index has lost a row.
    """
    shown: dict[str, tuple[Op, Op]] = {}
    for invoke, done in acknowledged(calls, "read"):
        for account in _balances(done.value) or ():
            shown.setdefault(str(account), (invoke, done))
    for call in calls:
        op = call.invoke
        error = str(call.completion and call.completion.error)
        account = error.partition(_NOT_FOUND)[2]
        if account and account in shown and precedes(shown[account][1], op):
            read = shown[account][0]
            message = (
                f"{named(op)} found no single balance for account {account}, which {named(read)} had shown"
            )
            yield Anomaly("missing-account", message, (read.index, op.index), time_ns=op.time_ns)


def _unmoved(reads: list[_Read], moved: list[Call]) -> list[str]:
    """Return a warning if no read shows the effect of any transfer.

    A bank that drops all transfers also keeps its total, so it would pass the check.
    """
    if not reads or any(read.balances != reads[0].balances for read in reads):
        return []
    between = sum(
        precedes(reads[0].invoke, invoke) and precedes(done, reads[-1].invoke)
        for invoke, done in acknowledged(moved, "transfer")
    )
    told = f"all reads show the same balances, despite {count(between, 'acknowledged transfer')} between them"
    return [told] if between else []


def _some(names: list[str]) -> str:
    more = f" and {len(names) - 8} more" if len(names) > 8 else ""
    return f"account{'s' if len(names) > 1 else ''} {listed(names[:8])}{more}"
