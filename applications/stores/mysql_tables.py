"""How the tracker of MySQL spells a table's rows, and the SQL that finds and logs them. Nothing here calls a server."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from zlib import crc32

from crosswind.applications.stores.tracker import (
    readable,
)

# The values of a row or a key, in hexadecimal and with commas between them.
HexRow = bytes
_NULL = b"-"
_BINARY = ("binary", "blob", "bit", "geom", "point", "linestring", "polygon", "vector")
# These have the same short text in each session, so that a trigger can name a row by them.
_LOCATING = ("int", "char", "binary", "decimal", "date", "enum", "uuid")
_NUMBERS = ("tinyint", "smallint", "mediumint", "int", "bigint", "decimal")
BATCH_ROWS = 500
EVENTS = ("insert", "update", "delete")
_BUCKET_ROWS = 200
_STATEMENT_BYTES = 1 << 20


@dataclass(frozen=True)
class Column:
    name: str
    kind: str
    in_key: bool

    @property
    def is_binary(self) -> bool:
        return any(word in self.kind for word in _BINARY)

    def exact(self, prefix: str) -> str:
        """Return an SQL expression for the column's exact value. A FLOAT read as text would be rounded."""
        column = prefix + quoted(self.name)
        value = column + (" + 0e0" if self.kind == "float" else "")
        value = f"cast({value} as binary)" if self.is_binary else f"convert({value} using utf8mb4)"
        return f"if({column} <=> null, '-', hex({value}))"

    def literal(self, value: bytes) -> str:
        if value == _NULL:
            return "null"
        if self.kind in _NUMBERS:  # a text would be compared as a double
            return bytes.fromhex(value.decode()).decode()
        return f"_{'binary' if self.is_binary else 'utf8mb4'} x'{value.decode()}'"

    def shown(self, value: bytes) -> str | None:
        if value == _NULL:
            return None
        raw = bytes.fromhex(value.decode())
        if self.kind == "bit":
            return f"\\x{raw.hex()}"
        return readable(raw) if self.is_binary else raw.decode(errors="replace")


@dataclass
class Table:
    """A tracked table. A row's locator is the values by which it is found: its primary key, if it has one.

    log:        the table to which our triggers write, or "" if there is none that can be trusted
    delta:      {locator: {row: the copies gained or lost since the snapshot}}
    checksums:  {bucket: the checksum of its rows in the snapshot and the delta}
    referenced: the columns whose changes the log marks as cascading
    entries_read, cascades_read: how many entries of the log have been read, and how many of them may cascade
    """

    number: int
    schema: str
    name: str
    label: str
    columns: list[Column]
    is_innodb: bool
    log: str = ""
    size: int = 0
    delta: dict[HexRow, dict[HexRow, int]] = field(default_factory=dict)
    checksums: Counter[int] = field(default_factory=Counter)
    referenced: Collection[str] = ()
    entries_read: int = 0
    cascades_read: int = 0

    def __post_init__(self) -> None:
        key_indices = [index for index, column in enumerate(self.columns) if column.in_key]
        # The rows of a heap are stored in the order of their insertion.
        self.is_heap = not (key_indices and self.is_innodb)
        self._locator_indices = [
            index
            for index in key_indices or range(len(self.columns))
            if any(word in self.columns[index].kind for word in _LOCATING)
        ]
        self.key = [self.columns[index] for index in self._locator_indices]
        self.row_sql = _row_expression(self.columns)
        self.locator_sql = _row_expression(self.key)

    def locator(self, row: HexRow) -> HexRow:
        values = row.split(b",")
        return b",".join([values[index] for index in self._locator_indices])

    def rewind_log(self) -> None:
        self.entries_read = 0
        self.cascades_read = 0

    def decode(self, row: HexRow) -> dict[str, str | None]:
        values = row.split(b",")
        return {column.name: column.shown(value) for column, value in zip(self.columns, values, strict=True)}

    def bucket(self, locator: HexRow) -> int:
        return crc32(locator) % (1 + self.size // _BUCKET_ROWS)

    @property
    def bucket_sql(self) -> str:
        return f"crc32({self.locator_sql}) % {1 + self.size // _BUCKET_ROWS}"

    def around(self, rows: Collection[HexRow]) -> str:
        """Return a condition for all that a reset of these rows may write."""
        if self.is_heap or not 0 < len(rows) <= BATCH_ROWS:
            return "true"
        return self.where(set(map(self.locator, rows)))

    def where(self, locators: Collection[HexRow]) -> str:
        """Return a condition for the rows with these locators. Its first parts can use an index; its last is exact."""
        conditions = []
        range_count = 1  # the combinations of values that the server has to look up
        values_by_column = zip(*(locator.split(b",") for locator in locators), strict=True)
        for column, values in zip(self.key, values_by_column, strict=False):
            range_count *= len(set(values))
            if _NULL not in values and range_count <= 10 * BATCH_ROWS:
                literals = ",".join(map(column.literal, set(values)))
                conditions.append(f"{quoted(column.name)} in ({literals})")
        locator_literals = ",".join(repr(locator.decode()) for locator in locators)
        conditions.append(f"{self.locator_sql} in ({locator_literals})")
        return " and ".join(conditions)


def tracking_sql(table: Table, name: str) -> str:
    """Return the SQL that creates a table's log and its triggers.

    An entry of the log is (the row's locator, whether the change may cascade to other tables). An insert never
    cascades, a delete always may, and an update may if it changes a column that a foreign key refers to.
    """
    old = _row_expression(table.key, "old.")
    new = _row_expression(table.key, "new.")
    log = f"crosswind.log{table.number}"
    comparisons = [
        f"cast(old.{column} as binary) <=> cast(new.{column} as binary)"
        for column in map(quoted, table.referenced)
    ]
    keeps_references = " and ".join(comparisons) or "true"
    on_insert = f"({new}, 0)"
    on_update = f"({old}, not ({keeps_references})), ({new}, 0)"
    on_delete = f"({old}, 1)"
    entries = on_insert, on_update, on_delete
    return f"create table {log} (place longblob, cascades bool) engine InnoDB;" + ";".join(
        f"""create trigger {quoted(table.schema, f"crosswind_{event}_{table.number}")} after {event} on {name}
        for each row insert into {log} values {values}"""
        for event, values in zip(EVENTS, entries, strict=True)
    )


def _row_expression(columns: Sequence[Column], prefix: str = "") -> str:
    """Return an SQL expression for the values of these columns as a `HexRow`."""
    return "concat(" + (", ',', ".join(column.exact(prefix) for column in columns) or "''") + ")"


def checksum_of(row: HexRow) -> int:
    """Return a row's share of a checksum. One CRC is linear, so equal changes of two rows would cancel too often."""
    return crc32(b"%d" % crc32(row))


def with_delta(rows: Iterable[HexRow], delta: dict[HexRow, int]) -> list[HexRow]:
    """Return the rows that a delta leaves, in their order, and then those that it adds."""
    pending = Counter(delta)
    kept_rows = []
    for row in rows:
        if pending[row] < 0:
            pending[row] += 1
        else:
            kept_rows.append(row)
    return [*kept_rows, *pending.elements()]


def batches(rows: Iterable[HexRow]) -> Iterator[list[HexRow]]:
    batch = list[HexRow]()
    size = 0
    for row in rows:
        if batch and (len(batch) == BATCH_ROWS or size + len(row) > _STATEMENT_BYTES):
            yield batch
            batch = []
            size = 0
        batch.append(row)
        size += len(row)
    if batch:
        yield batch


def quoted(*parts: str) -> str:
    return ".".join("`" + part.replace("`", "``") + "`" for part in parts)
