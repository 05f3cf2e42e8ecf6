"""Reads a history from a file or folder. The format is detected from the content, unless the caller names it."""

from __future__ import annotations

import gzip
import io
import os
import re
import time
import zlib
from codecs import BOM_UTF8
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from itertools import chain, islice
from pathlib import Path
from typing import Any, cast

from crosswind.checkers.formats.bulk import collector_paused
from crosswind.checkers.formats.edn import place
from crosswind.checkers.formats.jepsen import Order, history_of_pieces, read_edn, read_json
from crosswind.checkers.formats.json_maps import array_op_maps, json_op_maps
from crosswind.checkers.formats.json_text import content, loads
from crosswind.checkers.formats.jsonl import read_pieces, read_text
from crosswind.checkers.formats.op_maps import edn_op_maps
from crosswind.checkers.formats.pieces import PIECE_BYTES
from crosswind.checkers.formats.tables import is_table, read_table
from crosswind.checkers.formats.text_lines import is_history_txt, is_log, read_history_txt, read_log
from crosswind.checkers.history import History, HistoryError
from crosswind.checkers.memory import MEMORY
from crosswind.checkers.run_facts import RunFacts

# Operations take ten times the memory of their text. Larger histories are kept as a run's columns.
MAX_BYTES = 500_000_000
# The writer of a pipe must have opened it by then.
WRITER_WITHIN_S = 5.0
# A file with a longer line is read as a whole.
_LINE_BYTES = 1 << 23
_GZIP = b"\x1f\x8b"
_BEFORE_ANYTHING = re.compile(r"(?>\s++|,|;[^\n]*+)*+")
_TOP = re.compile(r"(?>(?:# |//|```)[^\n]*+\n)++")
_EDN = re.compile(r"[{\[(]|#[A-Za-z_:{]")
_JSON_OBJECT = re.compile(r'\s*(?:\[\s*)?\{\s*"(?>[^"\\]|\\.)*+"\s*:')


@dataclass(frozen=True, slots=True)
class Format:
    """A file format for histories. `read` takes a file's text, its path (for messages) and the order of operations."""

    name: str
    summary: str
    read: Callable[[str, Path, Order | None], History]


FORMATS: dict[str, Format] = {
    one.name: one
    for one in (
        Format("json-lines", "our own: one operation a line, as in a run's history.jsonl", read_text),
        Format("jepsen-json", "Jepsen's op maps or Porcupine's records: one array, or one a line", read_json),
        Format("edn", "Jepsen's op maps as EDN: history.edn of a Jepsen run, Porcupine's kv logs", read_edn),
        Format("csv", "a table with a header such as process,type,f,value", read_table),
        Format("history-txt", "history.txt of a Jepsen run: lines PROCESS :TYPE :F VALUE", read_history_txt),
        Format(
            "etcd-log", "a Jepsen run's log, with lines INFO jepsen.util - PROCESS :TYPE :F VALUE", read_log
        ),
    )
}
# The files of a folder that may hold its history; the first one that exists is read.
_IN_FOLDERS = ("history.jsonl", "history.edn", "history.json", "history.txt", "history.csv")


def read_history(
    path: Path | str, format: str | None = None, order: Order | None = None, *, compact: bool = False
) -> History:
    """Read a history from a file, which may be gzipped, or from the directory of a run.

    It takes the directories of Crosswind's and of Jepsen's runs, and a directory of columns.

        history = crosswind.read_history("store/latest/history.edn")

    format: a name in FORMATS; None: found by the content
    order:  what tells which operation came first: the "lines" of the file or the "time" of each operation;
            None: the lines, and History.by_time where the times contradict them
    compact: let History.ops be a Table, whose values must not be changed. That is faster, and much smaller
    Raises HistoryError, with line and column if possible, for a file that is missing, empty, cut short or of
    another kind, and for operations that contradict each other. Raises nothing else.
    """
    path = Path(path)
    if format is not None and format not in FORMATS:
        raise HistoryError(f"there is no format {format!r}; expected one of {', '.join(FORMATS)}")
    try:
        if path.is_dir():
            return _read_folder(path, format, order, compact)
        if compact and path.is_file():
            # What is unusual or wrong is read again as a whole, which tells where.
            with (
                suppress(ValueError, HistoryError, RecursionError, EOFError, gzip.BadGzipFile, zlib.error),
                collector_paused(),
            ):
                return _read_in_pieces(path, format, order)
        text = _unwrapped(_text(path))
        return _format_of(text, path, format).read(text, path, order)
    except OSError as error:
        raise HistoryError(f"{path}: {error.strerror or error}") from None
    except RecursionError:
        raise HistoryError(f"{path}: values nested too deep") from None
    except MemoryError:
        raise HistoryError(f"{path}: larger than this machine's memory") from None


def _read_in_pieces(path: Path, format: str | None, order: Order | None) -> History:
    """Read a history in chunks, without holding the whole text in memory.

    This works for JSON, and for EDN with one operation per line. Raises ValueError for any other file.
    """

    def line_of(number: int) -> int:
        lines = chain.from_iterable(piece.decode().removesuffix("\n").split("\n") for piece in _pieces(path))
        return next(islice((at for at, line in enumerate(lines, 1) if line.strip()), number, None), 0)

    def nowhere(number: int) -> str:
        raise ValueError("only the whole text tells where an element is")

    top = next(_pieces(path, lines=False), b"").decode(errors="replace")
    if format in (None, "jepsen-json") and top.lstrip().startswith("[") and _JSON_OBJECT.match(top):
        return history_of_pieces(array_op_maps(_pieces(path, lines=False)), nowhere, order)
    rest = _pieces(path)
    first = next(rest, b"")
    if not first.strip() or _TOP.match(first.decode()):
        raise ValueError("the file does not start with an operation")
    name = _format_of(first.decode(), path, format).name
    pieces = chain([first], rest)
    if name == "json-lines" and order != "lines":
        return History(read_pieces(pieces))
    if name == "jepsen-json":
        return history_of_pieces(map(json_op_maps, pieces), lambda at: f"{path}:{line_of(at)}:1", order)
    if name == "edn":
        maps = edn_op_maps(map(bytes.decode, pieces), share=True)
        return history_of_pieces(maps, lambda at: f"{path}:{line_of(at)}", order)
    raise ValueError("this format cannot be read in chunks")


def _pieces(path: Path, *, lines: bool = True) -> Iterator[bytes]:
    """Yield a file's content in chunks, which end at line breaks if `lines` is set.

    Raises ValueError if the file is not ordinary text.
    """
    _expect_small(path.stat().st_size, path)
    with path.open("rb") as raw, gzip.open(raw) if raw.peek(2).startswith(_GZIP) else raw as file:
        if file.peek(3).startswith(BOM_UTF8):
            file.read(3)
        while piece := file.read(PIECE_BYTES):
            end = file.readline(_LINE_BYTES) if lines else b""
            piece += end
            _expect_small(file.tell(), path)
            if len(end) == _LINE_BYTES or b"\0" in piece or (b"\r" in piece and b"\n" not in piece):
                raise ValueError("the file does not consist of ordinary text lines")
            yield piece


def _read_folder(path: Path, format: str | None, order: Order | None, compact: bool) -> History:
    from crosswind.checkers.formats.columns import read_columns  # which imports numpy

    columns = next((each for each in (path, path / "columns") if (each / "columns.json").is_file()), None)
    if columns is not None and order == "lines":
        raise HistoryError(
            f"{path}: a run's operations are always ordered by time_ns, not by line; omit --order"
        )
    if format is None and columns == path:
        return History(read_columns(path))
    if format is None and columns is not None:
        return History(read_columns(path / "columns"), facts=_facts(path / "run.json"))
    for name in _IN_FOLDERS:
        if (path / name).is_file():
            return read_history(path / name, format, order, compact=compact)
    raise HistoryError(f"{path}: a folder without a history; expected columns/ or {', '.join(_IN_FOLDERS)}")


def _facts(path: Path) -> RunFacts:
    """Return the facts from a run's record file, or {} if the file is missing or truncated."""
    try:
        facts = loads(content(path)).get("facts")
    except (OSError, ValueError, AttributeError):
        return {}
    return cast(RunFacts, facts) if isinstance(facts, dict) else {}


def _text(path: Path) -> str:
    with io.BufferedReader(io.BytesIO(_pipe(path))) if path.is_fifo() else path.open("rb") as file:
        raw = _unpacked(file, path)
    if not raw:
        raise HistoryError(f"{path}: an empty file")
    if raw.startswith(b"PK\x03\x04"):
        raise HistoryError(f"{path}: a workbook or a zip archive; save it as CSV, or unpack it")
    return _decoded(raw, path)


def _unpacked(file: io.BufferedReader[Any], path: Path) -> bytes:
    if not file.peek(2).startswith(_GZIP):
        _expect_small(path.stat().st_size, path)
        return _all_of(file, path)
    try:
        with gzip.open(file) as unpacked:
            return _all_of(unpacked, path)
    except (EOFError, gzip.BadGzipFile, zlib.error) as error:
        raise HistoryError(f"{path}: the gzip file is truncated or damaged ({error})") from None


def _all_of(file: io.BufferedIOBase, path: Path) -> bytes:
    """Read a whole file in pieces, since read(MAX_BYTES) would reserve that much memory even for a small file."""
    whole = io.BytesIO()
    while piece := file.read(PIECE_BYTES):
        _expect_small(whole.tell() + len(piece), path)
        MEMORY.expect_room(whole.tell())  # for the text
        whole.write(piece)
    return whole.getvalue()


def _expect_small(size_bytes: int, path: Path) -> None:
    if size_bytes > MAX_BYTES:
        raise HistoryError(
            f"{path}: the history has more than {MAX_BYTES} bytes; store a history of this size in the columns format"
        )


def _pipe(path: Path) -> bytes:
    """Read all data from a pipe. Raises HistoryError if no process opens it for writing, rather than wait forever."""
    deadline_s = time.monotonic() + WRITER_WITHIN_S
    with open(os.open(path, os.O_RDONLY | os.O_NONBLOCK), "rb", buffering=0) as pipe:  # noqa: PTH123
        while (first := pipe.read(1)) == b"":  # None: there is a writer, who has not written yet
            if time.monotonic() > deadline_s:
                raise HistoryError(f"{path}: no process writes to this pipe")
            time.sleep(0.01)
        os.set_blocking(pipe.fileno(), True)
        return (first or b"") + _all_of(io.BufferedReader(pipe), path)


def _decoded(raw: bytes, path: Path) -> str:
    encoding = "UTF-16" if raw.startswith((b"\xff\xfe", b"\xfe\xff")) else "UTF-8"
    try:
        text = raw.decode(encoding).removeprefix("\ufeff")
    except UnicodeDecodeError as error:
        # Spreadsheets and the messages in logs use the local code page. Different bytes stay different texts.
        text = raw.decode(encoding, "backslashreplace").removeprefix("\ufeff")
        if encoding == "UTF-16" or not (is_table(text) or is_log(text)):
            # The part before the error is text, and gives line and column.
            before = raw[: error.start].decode(encoding).removeprefix("\ufeff")
            raise HistoryError(f"{place(path, before, len(before))}: not text in {encoding}") from None
    nul = text.find("\0")
    if nul >= 0:
        raise HistoryError(f"{place(path, text, nul)}: not a text file: it holds NUL characters")
    if text.isspace():
        raise HistoryError(f"{path}: the file contains nothing but white space")
    return text if "\n" in text else text.replace("\r", "\n")


def _unwrapped(text: str) -> str:
    """Remove leading comments and a Markdown code fence from the text, without changing the line numbers."""
    top = _TOP.match(text)
    if top is None:
        return text
    rest = text[top.end() :]
    return "\n" * top[0].count("\n") + (rest.rstrip().removesuffix("```") if "```" in top[0] else rest)


def _format_of(text: str, path: Path, format: str | None) -> Format:
    if format is not None:
        return FORMATS[format]
    if _JSON_OBJECT.match(text):
        first_line = text.lstrip()[:_LINE_BYTES].partition("\n")[0]
        is_ours = '"time_ns"' in first_line and '"index"' in first_line and first_line[0] != "["
        return FORMATS["json-lines" if is_ours else "jepsen-json"]
    if is_table(text):
        return FORMATS["csv"]
    begins = _BEFORE_ANYTHING.match(text)
    if _EDN.match(text, begins.end() if begins else 0):
        return FORMATS["edn"]
    if is_history_txt(text):
        return FORMATS["history-txt"]
    if is_log(text):
        return FORMATS["etcd-log"]
    raise HistoryError(f"{path}: not a history in a known format ({', '.join(FORMATS)}), nor a run's folder")
