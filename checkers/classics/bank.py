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

from crosswind._stored_texts import NO_SINGLE_BALANCE
from crosswind.checkers.classics.calls import acknowledged, is_recorded, named, number, precedes
from crosswind.checkers.history import Call, History, HistoryError, Op
from crosswind.checkers.op import is_list
from crosswind.checkers.verdict import Anomaly, Verdict, conclude
from crosswind.checkers.words import count, listed

NAME = "bank"
# The most accounts that a message names.
_MAX_NAMED = 8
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
    total, accounts: the expected sum and accounts. By default they come from the run's metadata (`history.facts`,
        keys "total_amount" and "accounts"). Without that, the total is that of the first read with no nil balance,
        and the accounts are those that the first read or any transfer names
    negative_balances: whether an account may be overdrawn

    Raises HistoryError if a read has no balances, or if a balance is not a number.
    """
    if initial is not None:
        balances = _balances(initial)
        if balances is None or not all(type(balance) in (int, float) for balance in balances.values()):
            raise HistoryError(
                f"{NAME} cannot have the initial state {initial!r:.60};"
                " expected an object that maps accounts to balances"
            )
        total = sum(map(_exact, balances.values()))
        accounts = balances

    calls = list(history.calls())
    reads = [
        _Read.of(invoke, completion)
        for invoke, completion in acknowledged(calls, "read")
        if is_recorded(history, completion)
    ]
    transfers = [call for call in calls if call.invoke.f == "transfer" and call.type != "fail"]
    expected = _expected(history, calls, reads, total, accounts)

    anomalies = []
    for read in reads:
        anomaly = _read_anomaly(read, expected, negative_balances)
        if anomaly is not None:
            anomalies.append(anomaly)
    anomalies += _missing_accounts(calls)

    return conclude(
        NAME,
        f"{count(len(reads), 'read')}, each with {_shown(expected.total)} in all, over"
        f" {count(len(transfers), 'transfer')}",
        anomalies=anomalies,
        vacuous=_why_vacuous(reads, transfers, expected),
        warnings=_warn_if_nothing_moved(reads, transfers),
        evidence={
            "total": expected.total if isinstance(expected.total, int) else _shown(expected.total),
            "accounts": sorted(expected.accounts),
            "reads": len(reads),
            "reads_without_some_account": sum(
                not expected.accounts.issubset(read.balances) for read in reads
            ),
            "transfers": len(transfers),
            "transfers_acknowledged": sum(call.type == "ok" for call in transfers),
        },
    )


def _why_vacuous(reads: list[_Read], transfers: list[Call], expected: _Expected) -> list[str]:
    """Return the reasons why this history could not have shown a violation."""
    reasons = []
    # The read that the sum was learned from cannot contradict it.
    needed_reads = 1 if expected.source is None else 2
    if len(reads) < needed_reads:
        reasons.append(f"{count(len(reads), 'read')} of the accounts, too few to compare")
    if not transfers:
        reasons.append("no transfer can have happened")
    if reads and not any(read.balances for read in reads):
        reasons.append("no read shows an account")
    return reasons


@dataclass(frozen=True, slots=True)
class _Read:
    """A read of the bank. `balances` is keyed by the account's name as a string, as in JSON."""

    invoke: Op
    balances: dict[str, Sum | None]

    @classmethod
    def of(cls, invoke: Op, completion: Op) -> _Read:
        balances = _balances(completion.value)
        if balances is None:
            raise HistoryError(
                f"op {completion.index}: a read of the bank returned {completion.value!r:.60};"
                " expected an object that maps accounts to balances"
            )
        return cls(invoke, {str(name): _amount(completion, balance) for name, balance in balances.items()})

    @property
    def total(self) -> Sum:
        return sum((balance for balance in self.balances.values() if balance is not None), start=0)

    @property
    def accounts_without_balance(self) -> list[str]:
        return sorted(name for name, balance in self.balances.items() if balance is None)


@dataclass(frozen=True, slots=True)
class _Expected:
    """The total and the accounts that every read must show.

    source: the read that determined the total; None if the total was given, or if no read is complete
    """

    total: Sum | None
    accounts: frozenset[str]
    source: Op | None


def _balances(value: Any) -> dict[Any, Any] | None:
    """Convert the value of a read to a dict from account to balance. Return None if it is neither a list nor a dict."""
    if is_list(value):
        return dict(enumerate(value))
    return value if isinstance(value, dict) else None


def _amount(op: Op, balance: Any) -> Sum | None:
    return None if balance is None else _exact(number(op, balance))


def _exact(value: Sum | float) -> Sum:
    """Convert a float to an exact fraction, so that 0.1 and 0.2 add up to exactly 0.3."""
    return value if isinstance(value, int) else Fraction(str(value))


def _shown(total: Sum | None) -> str:
    if isinstance(total, Fraction):
        return f"{(Decimal(total.numerator) / Decimal(total.denominator)).normalize():f}"
    return str(total)


def _expected(
    history: History,
    calls: list[Call],
    reads: list[_Read],
    total: Sum | float | None,
    accounts: Collection[Any] | None,
) -> _Expected:
    """Return what every read must show: from the arguments, or else from the run's facts, or else from the history."""
    if total is None:
        total = history.facts.get("total_amount")
    if accounts is None:
        accounts = history.facts.get("accounts")
    if accounts is None:
        # Use the accounts that the transfers name and those that the first read shows.
        accounts = list(_accounts_in_use(calls, reads[:1]))
    account_names = frozenset(map(str, accounts))

    if total is not None:
        return _Expected(_exact(total), account_names, source=None)
    # Nobody has given the total, so the first read that has a balance for each of its accounts defines it.
    for read in reads:
        if not read.accounts_without_balance:
            return _Expected(read.total, account_names, source=read.invoke)
    return _Expected(None, account_names, source=None)


def _accounts_in_use(calls: list[Call], reads: list[_Read]) -> Iterator[str]:
    for read in reads:
        yield from read.balances
    for call in calls:
        value = call.invoke.value
        if call.invoke.f == "transfer" and isinstance(value, dict):
            yield from (str(value[end]) for end in ("from", "to") if end in value)


def _read_anomaly(read: _Read, expected: _Expected, negative_balances: bool) -> Anomaly | None:
    """Return the most serious anomaly of a read, ranked as in Jepsen's bank test, or None if the read is correct."""
    op = read.invoke
    unknown_accounts = sorted(read.balances.keys() - expected.accounts)
    overdrawn_accounts = sorted(
        name for name, balance in read.balances.items() if balance is not None and balance < 0
    )
    ops: tuple[int, ...] = (op.index,)
    if unknown_accounts:
        kind = "unexpected-account"
        message = f"shows {_list_accounts(unknown_accounts)}, which the bank does not have"
    elif read.accounts_without_balance:
        kind = "nil-balance"
        message = f"shows no balance for {_list_accounts(read.accounts_without_balance)}"
    elif read.total != expected.total:
        kind = "wrong-total"
        message = f"shows {_shown(read.total)} in all; it should be {_shown(expected.total)}"
        if expected.source is not None:
            message += f", as in the first, {named(expected.source)}"
            ops = (expected.source.index, op.index)
    elif overdrawn_accounts and not negative_balances:
        balances = listed(
            f"{name} at {_shown(read.balances[name])}" for name in overdrawn_accounts[:_MAX_NAMED]
        )
        kind = "negative-balance"
        message = f"shows {balances}, below zero"
    else:
        return None
    return Anomaly(kind, f"{named(op)} (process {op.process}) {message}", ops, time_ns=op.time_ns)


def _missing_accounts(calls: list[Call]) -> Iterator[Anomaly]:
    """Report the transfers that could not find an account which an earlier read had shown.

    This detects a row that is missing from a database index. A transfer looks its accounts up by key, whereas a read
    scans the whole table and would still see the row.
    """
    # {account: (invocation, completion) of the first read that showed it}
    first_reads: dict[str, tuple[Op, Op]] = {}
    for invoke, completion in acknowledged(calls, "read"):
        for account in _balances(completion.value) or ():
            first_reads.setdefault(str(account), (invoke, completion))

    for call in calls:
        if call.completion is None:
            continue
        # SqlClient never deletes an account. If a transfer cannot find an account, it fails with an error that ends
        # in NO_SINGLE_BALANCE and the account's name.
        _, _, account = str(call.completion.error).partition(NO_SINGLE_BALANCE)
        if not account or account not in first_reads:
            continue
        transfer = call.invoke
        read, read_completion = first_reads[account]
        if precedes(read_completion, transfer):
            message = f"{named(transfer)} found no single balance for account {account}, which {named(read)} had shown"
            yield Anomaly("missing-account", message, (read.index, transfer.index), time_ns=transfer.time_ns)


def _warn_if_nothing_moved(reads: list[_Read], transfers: list[Call]) -> list[str]:
    """Return a warning if no read shows the effect of any transfer.

    A bank that drops all transfers also keeps its total, so it would pass the check.
    """
    if not reads or any(read.balances != reads[0].balances for read in reads):
        return []
    # Count only the transfers that ran between the first read and the last read. Only those transfers must have made a
    # difference between the reads.
    transfer_count = sum(
        precedes(reads[0].invoke, invoke) and precedes(completion, reads[-1].invoke)
        for invoke, completion in acknowledged(transfers, "transfer")
    )
    if not transfer_count:
        return []
    return [
        f"all reads show the same balances, despite {count(transfer_count, 'acknowledged transfer')} between them"
    ]


def _list_accounts(names: list[str]) -> str:
    more = f" and {len(names) - _MAX_NAMED} more" if len(names) > _MAX_NAMED else ""
    return f"account{'s' if len(names) > 1 else ''} {listed(names[:_MAX_NAMED])}{more}"
