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
from dataclasses import dataclass, replace
from itertools import chain, islice
from pathlib import Path
from typing import Any, cast

from crosswind.checkers.formats.bulk import collector_paused
from crosswind.checkers.formats.edn import place
from crosswind.checkers.formats.jepsen import history_of_pieces, place_of_element, read_edn, read_json
from crosswind.checkers.formats.jepsen_columns import Order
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
# How long to wait until some process opens a pipe for writing.
WRITER_WITHIN_S = 5.0
# A file with a longer line is read as a whole.
_LINE_BYTES = 1 << 23
_GZIP = b"\x1f\x8b"
_ZIP = b"PK\x03\x04"
_UTF16_MARKS = (b"\xff\xfe", b"\xfe\xff")
_EDN_WHITE_SPACE = re.compile(r"(?>\s++|,|;[^\n]*+)*+")
_PREAMBLE = re.compile(r"(?>(?:# |//|```)[^\n]*+\n)++")
_EDN = re.compile(r"[{\[(]|#[A-Za-z_:{]")
_JSON_OBJECT = re.compile(r'\s*(?:\[\s*)?\{\s*"(?>[^"\\]|\\.)*+"\s*:')


@dataclass(frozen=True, slots=True)
class Format:
    """A file format for histories. `read` takes a file's text, its path (for messages) and the order of operations."""

    name: str
    summary: str
    read: Callable[[str, Path, Order | None], History]


FORMATS: dict[str, Format] = {
    file_format.name: file_format
    for file_format in (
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
_HISTORY_FILE_NAMES = ("history.jsonl", "history.edn", "history.json", "history.txt", "history.csv")


def read_history(
    path: Path | str, format: str | None = None, order: Order | None = None, *, compact: bool = False
) -> History:
    """Read a history from a file, which may be gzipped, or from the directory of a run.

    It takes the directories of Crosswind's and of Jepsen's runs, and a directory of columns.

        history = crosswind.read_history("store/latest/history.edn")

    format:  a name in FORMATS. By default, the format is detected from the content
    order:   what tells which operation came first: the "lines" of the file or the "time" of each operation. By
             default the lines do, and if the times contradict them, History.by_time gives the other order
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
            # If the file is unusual or wrong, it is read again as a whole, which also locates the error.
            with (
                suppress(ValueError, HistoryError, RecursionError, EOFError, gzip.BadGzipFile, zlib.error),
                collector_paused(),
            ):
                return _read_in_pieces(path, format, order)
        text = _without_preamble(_text(path))
        history = _format_of(text, path, format).read(text, path, order)
        # An ordinary history is plain data that can be pickled, so it does not keep the function `locate`.
        return history if compact else replace(history, locate=None)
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
        """Return the line of the operation with this number. Each line that is not empty holds one."""
        lines = chain.from_iterable(piece.decode().removesuffix("\n").split("\n") for piece in _pieces(path))
        line_numbers = (line_number for line_number, line in enumerate(lines, 1) if line.strip())
        return next(islice(line_numbers, number, None), 0)

    def locate_element(number: int) -> str:
        """Return the location of an array's element. Only the whole text tells where it is."""
        return place_of_element(_text(path), path, number)

    # A JSON array need not have line breaks, so its pieces may end in the middle of a line.
    beginning = next(_pieces(path, lines=False), b"").decode(errors="replace")
    is_json_array = beginning.lstrip().startswith("[") and _JSON_OBJECT.match(beginning)
    if format in (None, "jepsen-json") and is_json_array:
        return history_of_pieces(array_op_maps(_pieces(path, lines=False)), locate_element, order)

    later_pieces = _pieces(path)
    first_piece = next(later_pieces, b"")
    if not first_piece.strip() or _PREAMBLE.match(first_piece.decode()):
        raise ValueError("the file does not start with an operation")
    format_name = _format_of(first_piece.decode(), path, format).name
    pieces = chain([first_piece], later_pieces)

    # "json-lines" is Crosswind's own format. Its reader always sorts by time, so it cannot keep the order of the lines.
    if format_name == "json-lines" and order != "lines":
        return History(read_pieces(pieces))
    if format_name == "jepsen-json":
        return history_of_pieces(
            map(json_op_maps, pieces), lambda number: f"{path}:{line_of(number)}:1", order
        )
    if format_name == "edn":
        maps = edn_op_maps(map(bytes.decode, pieces), share=True)
        return history_of_pieces(maps, lambda number: f"{path}:{line_of(number)}", order)
    raise ValueError("this format cannot be read in chunks")


def _pieces(path: Path, *, lines: bool = True) -> Iterator[bytes]:
    """Yield a file's content in chunks, which end at line breaks if `lines` is set.

    Raises ValueError if the file is not ordinary text.
    """
    _expect_small(path.stat().st_size, path)
    with path.open("rb") as raw:
        is_gzipped = raw.peek(len(_GZIP)).startswith(_GZIP)
        with gzip.open(raw) if is_gzipped else raw as file:
            if file.peek(len(BOM_UTF8)).startswith(BOM_UTF8):
                file.read(len(BOM_UTF8))
            while piece := file.read(PIECE_BYTES):
                rest_of_line = file.readline(_LINE_BYTES) if lines else b""
                piece += rest_of_line
                _expect_small(file.tell(), path)
                has_overlong_line = len(rest_of_line) == _LINE_BYTES
                has_only_carriage_returns = b"\r" in piece and b"\n" not in piece
                if has_overlong_line or b"\0" in piece or has_only_carriage_returns:
                    raise ValueError("the file does not consist of ordinary text lines")
                yield piece


def _read_folder(path: Path, format: str | None, order: Order | None, compact: bool) -> History:
    """Read a folder of columns, a run of Crosswind (which has columns/), or a folder with a history file."""
    from crosswind.checkers.formats.columns import read_columns  # This imports numpy, which is slow.

    columns_folder = next(
        (folder for folder in (path, path / "columns") if (folder / "columns.json").is_file()), None
    )
    if columns_folder is not None and order == "lines":
        raise HistoryError(
            f"{path}: a run's operations are always ordered by time_ns, not by line; omit --order"
        )
    # An explicit format asks for the history file, even if the folder has columns too.
    if format is None and columns_folder == path:
        return History(read_columns(path))
    if format is None and columns_folder is not None:
        return History(read_columns(path / "columns"), facts=_run_facts(path / "run.json"))
    for name in _HISTORY_FILE_NAMES:
        if (path / name).is_file():
            return read_history(path / name, format, order, compact=compact)
    raise HistoryError(
        f"{path}: a folder without a history; expected columns/ or {', '.join(_HISTORY_FILE_NAMES)}"
    )


def _run_facts(path: Path) -> RunFacts:
    """Return the facts from a run's record file, or {} if the file is missing or truncated."""
    try:
        facts = loads(content(path)).get("facts")
    except (OSError, ValueError, AttributeError):
        return {}
    return cast(RunFacts, facts) if isinstance(facts, dict) else {}


def _text(path: Path) -> str:
    """Return the text of a file or a pipe, which may be gzipped. Raises HistoryError if it is not text."""
    file = io.BufferedReader(io.BytesIO(_read_pipe(path))) if path.is_fifo() else path.open("rb")
    with file:
        raw = _unpacked(file, path)
    if not raw:
        raise HistoryError(f"{path}: an empty file")
    if raw.startswith(_ZIP):
        raise HistoryError(f"{path}: a workbook or a zip archive; save it as CSV, or unpack it")
    return _decoded(raw, path)


def _unpacked(file: io.BufferedReader[Any], path: Path) -> bytes:
    if not file.peek(2).startswith(_GZIP):
        _expect_small(path.stat().st_size, path)
        return _read_all(file, path)
    try:
        with gzip.open(file) as unpacked:
            return _read_all(unpacked, path)
    except (EOFError, gzip.BadGzipFile, zlib.error) as error:
        raise HistoryError(f"{path}: the gzip file is truncated or damaged ({error})") from None


def _read_all(file: io.BufferedIOBase, path: Path) -> bytes:
    """Read a whole file in pieces, since read(MAX_BYTES) would reserve that much memory even for a small file."""
    buffer = io.BytesIO()
    while piece := file.read(PIECE_BYTES):
        _expect_small(buffer.tell() + len(piece), path)
        MEMORY.expect_room(buffer.tell())  # The decoded text will need as much again.
        buffer.write(piece)
    return buffer.getvalue()


def _expect_small(size_bytes: int, path: Path) -> None:
    if size_bytes > MAX_BYTES:
        raise HistoryError(
            f"{path}: the history has more than {MAX_BYTES} bytes; store a history of this size in the columns format"
        )


def _read_pipe(path: Path) -> bytes:
    """Read all data from a pipe. Raises HistoryError if no process opens it for writing, rather than wait forever."""
    deadline_s = time.monotonic() + WRITER_WITHIN_S
    with open(os.open(path, os.O_RDONLY | os.O_NONBLOCK), "rb", buffering=0) as pipe:  # noqa: PTH123
        # The read returns b"" while there is no writer, and None if the writer has not written yet.
        while (first := pipe.read(1)) == b"":
            if time.monotonic() > deadline_s:
                raise HistoryError(f"{path}: no process writes to this pipe")
            time.sleep(0.01)
        os.set_blocking(pipe.fileno(), True)
        return (first or b"") + _read_all(io.BufferedReader(pipe), path)


def _decoded(raw: bytes, path: Path) -> str:
    """Decode a file as UTF-8 or UTF-16. Raises HistoryError if it is not text, or has only white space."""
    encoding = "UTF-16" if raw.startswith(_UTF16_MARKS) else "UTF-8"
    try:
        text = raw.decode(encoding).removeprefix("\ufeff")
    except UnicodeDecodeError as error:
        # A spreadsheet or a log may be in a local code page, so these two formats are accepted anyway. Their invalid
        # bytes become escapes such as \xe9, so that different values stay different.
        text = raw.decode(encoding, "backslashreplace").removeprefix("\ufeff")
        if encoding == "UTF-16" or not (is_table(text) or is_log(text)):
            # Decode the part before the invalid byte, to compute the line and column of that byte.
            valid_text = raw[: error.start].decode(encoding).removeprefix("\ufeff")
            raise HistoryError(
                f"{place(path, valid_text, len(valid_text))}: not text in {encoding}"
            ) from None

    nul_offset = text.find("\0")
    if nul_offset >= 0:
        raise HistoryError(f"{place(path, text, nul_offset)}: not a text file: it holds NUL characters")
    if text.isspace():
        raise HistoryError(f"{path}: the file contains nothing but white space")
    # A file without any line feed may end its lines with carriage returns.
    return text if "\n" in text else text.replace("\r", "\n")


def _without_preamble(text: str) -> str:
    """Remove leading comments and a Markdown code fence from the text, without changing the line numbers."""
    match = _PREAMBLE.match(text)
    if match is None:
        return text
    preamble = match[0]
    body = text[match.end() :]
    if "```" in preamble:
        body = body.rstrip().removesuffix("```")
    return "\n" * preamble.count("\n") + body


def _format_of(text: str, path: Path, format: str | None) -> Format:
    """Return the format named `format`, or detect the format from the text. Raises HistoryError."""
    if format is not None:
        return FORMATS[format]
    if _JSON_OBJECT.match(text):
        first_line = text.lstrip()[:_LINE_BYTES].partition("\n")[0]
        # Crosswind's own format has one object on each line, with these two fields. Any other JSON is Jepsen's.
        is_ours = '"time_ns"' in first_line and '"index"' in first_line and first_line[0] != "["
        return FORMATS["json-lines" if is_ours else "jepsen-json"]
    if is_table(text):
        return FORMATS["csv"]
    white_space = _EDN_WHITE_SPACE.match(text)
    if _EDN.match(text, white_space.end() if white_space else 0):
        return FORMATS["edn"]
    if is_history_txt(text):
        return FORMATS["history-txt"]
    if is_log(text):
        return FORMATS["etcd-log"]
    raise HistoryError(f"{path}: not a history in a known format ({', '.join(FORMATS)}), nor a run's folder")
