"""The tables in which the SQL client keeps the data of its workloads."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from crosswind.system.sql.dialects import Dialect


@dataclass(frozen=True)
class Table:
    """A table of keys and values. It prints as its name.

    types:     those of its keys and values; None if the system creates and fills it, and not the client
    secondary: a column that has the key once more, with an index; "" if there is none
    value:     the column of the values; "" if there are only keys
    literal:   the expression for the value of a new row
    appended:  the expression for a list with one more element; "" for text that is separated by spaces
    """

    name: str
    types: tuple[str, str] | None = None
    key: str = "id"
    secondary: str = "sk"
    value: str = "val"
    literal: str = "%s"
    appended: str = ""

    def __str__(self) -> str:
        return self.name

    def row(self, key: object, value: object) -> tuple[str, list[object]]:
        """Return the words from INTO on that insert a row, and their parameters."""
        cells = {self.key: key, self.secondary: key, self.value: value}
        cells.pop("", None)  # a column that the table lacks has the name ""
        placeholders = (self.literal if column == self.value else "%s" for column in cells)
        return f"INTO {self} ({', '.join(cells)}) VALUES ({', '.join(placeholders)})", list(cells.values())


def _three_tables(name: str, value_type: str) -> tuple[Table, ...]:
    return tuple(Table(name + suffix, ("VARCHAR(100)", value_type)) for suffix in ("", "_2", "_3"))


_NUMBERS = ("BIGINT", "BIGINT")
_LISTS = _three_tables("crosswind_lists", "TEXT")
_REGISTERS = _three_tables("crosswind_registers", "BIGINT")


@dataclass(frozen=True)
class Schema:
    """The tables of each kind of data."""

    lists: tuple[Table, ...] = _LISTS
    registers: tuple[Table, ...] = _REGISTERS
    elements: Table = Table("crosswind_elements", _NUMBERS)
    accounts: Table = Table("crosswind_accounts", _NUMBERS)
    rows: Table = Table("crosswind_rows", _NUMBERS)

    def __iter__(self) -> Iterator[Table]:
        return iter((*self.lists, *self.registers, self.elements, self.accounts, self.rows))

    def creation(self, dialect: Dialect) -> Iterator[str]:
        """Yield the statements that create the client's own tables if they are missing."""
        for table in self:
            if table.types:
                key_type, value_type = table.types
                columns = f"id {key_type} PRIMARY KEY, sk {key_type}, val {value_type}"
                for template in dialect.create:
                    yield template.format(table=table, columns=columns)
