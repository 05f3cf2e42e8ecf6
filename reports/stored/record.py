"""The run directory: all files of a run, so that it can be judged and viewed again offline.

<root>/<UTC stamp>-<name>/
  run.json             what was run: plan, seed, command, schedule, host, facts of the run, status
  history.jsonl        the operations, one per line; columns/ holds the same data in columnar form
  digest/              the parts of a long history that checkers and reports need (checkers/online/)
  observations.jsonl   the nodes' answers to Status requests
  worker_states.jsonl  the workers' states, as the leader reported them
  results.json         validity and verdicts
  nodes/               the cluster's files: <node>/ (logs, event logs, WAL, metrics), lag.jsonl, exits.jsonl,
                       and raft.jsonl with the messages between Raft nodes
  hidden.json          the positions of known secrets in these files, if any (reports/stored/secret_places.py)
  report.html
<root>/latest          the newest run; index.html lists all

The history and the observations grow line by line. Other files are written under a temporary name and then renamed.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import shutil
import tempfile
import weakref
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass
from datetime import UTC, datetime
from functools import partial
from itertools import count
from pathlib import Path
from typing import TYPE_CHECKING, Any

from crosswind.checkers.formats.bulk import sorted_ops
from crosswind.checkers.formats.json_text import content, loads
from crosswind.checkers.formats.jsonl import parse_ops, read_records, write_ops
from crosswind.checkers.history import History, HistoryError, Op
from crosswind.checkers.raft.events import load_events
from crosswind.checkers.raft.messages.recording import Recording
from crosswind.checkers.run_facts import RunFacts
from crosswind.checkers.verdict import Anomaly, Dependency, Validity, Verdict, worst
from crosswind.reports.stored import secret_places
from crosswind.reports.stored.host import host_facts

if TYPE_CHECKING:
    from crosswind.checkers.online.scan import Scan

__all__ = ["SCHEMA", "VIRTUAL", "RecordError", "Run", "RunDirectory", "host_facts", "load", "skim"]

SCHEMA = 1
# Where runs land, below the project or the folder one works in.
RUNS = Path("reports/runs")
# The page that lists all runs of a folder.
SITUATIONS = "situations.json"
INDEX = "index.html"
# The link to the newest run of a folder.
LATEST = "latest"
# The clock of a simulated run, in run.json.
VIRTUAL = "virtual"
HISTORY = "history.jsonl"
DIGEST = "digest"
# A longer history is read block by block. This is about 7,000 operations on registers.
LONG_BYTES = 2_000_000
# Workloads whose keys are judged one by one.
_KEYED_WORKLOADS = ("register", "append", "storage")


class RecordError(Exception):
    """Raised if a run's directory cannot be read or written, for example because the disk is full.

    The message is one line with the file and the problem. If the run had found a violation, the error is an
    `AssertionError` too, and describes it.

        try:
            crosswind.run(MyDb, nemesis="kill")
        except crosswind.RecordError as error:
            print(f"the run was not saved: {error}")
            raise
    """


@dataclass(frozen=True)
class Run:
    """A run read back from its directory.

    path:     the run's directory
    meta:     the content of run.json
    verdicts: the checkers' verdicts; None if the run was not judged
    """

    path: Path
    meta: dict[str, Any]
    history: History
    verdicts: tuple[Verdict, ...] | None = None

    @property
    def validity(self) -> Validity:
        """Return the worst of the run's verdicts; unknown if there are none."""
        return worst(self.verdicts or ())

    @property
    def is_simulated(self) -> bool:
        return self.meta.get("clock") == VIRTUAL


class RunDirectory:
    """Writes a run directory. Every write replaces the file whole, and raises RecordError if it cannot."""

    def __init__(self, path: Path) -> None:
        self.path = path

    @classmethod
    def create(cls, root: Path, name: str) -> RunDirectory:
        """Create a new run directory under `root`, and point the symlink `latest` to it. Raises RecordError.

        Each run gets its own directory, even if several processes create one in the same second.
        """
        stamp = datetime.now(UTC).strftime("%Y%m%dT%H%M%SZ")
        stem = f"{stamp}-{re.sub(r'[^A-Za-z0-9._+-]+', '-', name).strip('-') or 'run'}"
        try:
            root.mkdir(parents=True, exist_ok=True)
            for number in count(1):
                path = root / (stem if number == 1 else f"{stem}.{number}")
                with contextlib.suppress(FileExistsError):
                    path.mkdir()
                    break
            directory = cls(path)
            directory.mark_latest()
        except OSError as error:
            raise RecordError(f"no run can be saved in {root}: {error.strerror}") from None
        return directory

    def mark_latest(self) -> None:
        """Atomically point the symlink `latest` to this run."""
        new_link = self.path.parent / f".latest-{self.path.name}"
        new_link.unlink(missing_ok=True)
        new_link.symlink_to(self.path.name, target_is_directory=True)
        new_link.replace(self.path.parent / LATEST)

    def write_run(self, meta: dict[str, Any]) -> None:
        """Write run.json, including its schema version.

        This is called when the run begins (status "running") and when it ends (status "done" or "crashed: <why>").
        """
        self._write_json("run.json", {"schema": SCHEMA} | meta)

    def write_history(self, ops: Sequence[Op]) -> None:
        """Write history.jsonl and columns/."""
        self.write(HISTORY, lambda path: write_ops(path, ops))
        self.write_columns(ops)

    def write_columns(self, ops: Sequence[Op]) -> None:
        """Write columns/."""
        # This imports numpy, which would take half of the time of `crosswind --help`.
        from crosswind.checkers.formats.columns import write_columns

        self.write("columns", lambda path: write_columns(path, ops))

    def write_digest(self, follow: Callable[[Scan], None] = lambda scan: None) -> None:
        """Write digest/ and columns/ in one pass over history.jsonl. Raises RecordError or HistoryError.

        follow: a function that advances the scan while the history grows, and returns when the history is complete
        """
        from crosswind.checkers.formats.columns import ColumnWriter
        from crosswind.checkers.online.scan import Scan

        def write(digest: Path, columns: Path) -> None:
            writer = ColumnWriter(columns)
            scan = Scan(self.path / HISTORY, digest, keyed=is_keyed(self.path), columns=writer)
            follow(scan)
            scan.finish()
            writer.finish()

        # `self.write` gives each of the two folders a temporary path. The calls are nested, since one scan fills both.
        self.write(DIGEST, lambda digest: self.write("columns", lambda columns: write(digest, columns)))

    def append_history(self, ops: Sequence[Op]) -> None:
        """Add operations to history.jsonl while the run goes on."""
        self.append(HISTORY, ({name: getattr(op, name) for name in Op.__match_args__} for op in ops))

    def append(self, name: str, values: Iterable[Any]) -> None:
        """Add lines of JSON to a file while the run goes on."""
        try:
            with (self.path / name).open("ab") as file:
                file.write(
                    "".join(json.dumps(value, separators=(",", ":")) + "\n" for value in values).encode()
                )
        except OSError as error:
            raise RecordError(f"{self.path / name} cannot be written: {error.strerror}") from None

    def write_observations(self, observations: Iterable[dict[str, Any]]) -> None:
        """Write observations.jsonl."""
        self._write_lines("observations.jsonl", observations)

    def write_worker_states(self, states: Iterable[dict[str, Any]]) -> None:
        """Write worker_states.jsonl."""
        self._write_lines("worker_states.jsonl", states)

    def write_results(self, verdicts: Sequence[Verdict]) -> None:
        """Write results.json: the run's validity and each checker's verdict. Also write hidden.json."""
        records = [asdict(verdict) | {"valid": verdict.valid.value} for verdict in verdicts]
        self._write_json(
            "results.json", {"schema": SCHEMA, "valid": worst(verdicts).value, "verdicts": records}
        )
        if secret_positions := secret_places.find(self.path):
            self._write_json(secret_places.FILE, secret_positions)

    def write_situations(self, situations: Mapping[str, int]) -> None:
        """Write the counts of the run's situations, if it has any, so that the index need not load the run."""
        if situations:
            self._write_json(SITUATIONS, situations)

    def write_report(self, page: str) -> Path:
        """Write report.html and return its path."""
        return self.write("report.html", lambda path: _write_text(path, page))

    def _write_json(self, name: str, value: Any) -> None:
        self.write(
            name, lambda path: _write_text(path, json.dumps(value, indent=1, ensure_ascii=False) + "\n")
        )

    def _write_lines(self, name: str, values: Iterable[Any]) -> None:
        lines = "".join(
            json.dumps(value, separators=(",", ":"), ensure_ascii=False) + "\n" for value in values
        )
        self.write(name, lambda path: _write_text(path, lines))

    def write(self, name: str, write: Callable[[Path], object]) -> Path:
        """Create a file or directory by calling `write` with a temporary path, and then rename it to `name`."""
        final_path = self.path / name
        temporary_path = self.path / f".{name}.{os.getpid()}.part"
        try:
            write(temporary_path)
            if final_path.is_dir():  # a directory cannot be replaced in one step
                shutil.rmtree(final_path)
            return temporary_path.replace(final_path)
        except OSError as error:
            raise RecordError(f"{final_path} cannot be written: {error.strerror}") from None
        finally:
            if temporary_path.is_dir():
                shutil.rmtree(temporary_path)
            temporary_path.unlink(missing_ok=True)


def _write_text(path: Path, text: str) -> None:
    # Undecodable bytes of a node's log travel as surrogates; they must not keep a record from being written.
    path.write_text(text, encoding="utf-8", errors="backslashreplace")


def load(path: Path) -> Run:
    """Read a run from its directory, even if a crash cut it short.

    Missing parts are left empty. Raises RecordError if a part that exists is damaged.
    """
    return _read_run(path, _read_history)


def skim(path: Path, *, afresh: bool = False) -> Run:
    """Read a run like `load`, but if the history is long, read its operations only on demand.

    afresh: scan the history again instead of using the run's saved digest
    """
    return _read_run(path, partial(_skim_history, afresh=afresh) if is_long(path) else _read_history)


def is_long(path: Path) -> bool:
    """Return whether a run's history is read block by block."""
    try:
        return (path / HISTORY).stat().st_size > LONG_BYTES
    except OSError:
        return False


def is_keyed(path: Path) -> bool:
    """Return whether a run's workload is judged for linearizability, key by key. Raises RecordError."""
    meta = _read_meta(path)
    if (meta.get("facts") or {}).get("stale_reads"):
        return False
    plan = meta.get("plan")
    return isinstance(plan, dict) and plan.get("workload") in _KEYED_WORKLOADS


def _read_run(path: Path, read_ops: Callable[[Path, bool], Sequence[Op]]) -> Run:
    """Read a run directory. `read_ops` gets its path, and whether the history may end within a line."""
    meta = _read_meta(path)
    # Register the secrets that the run's files contain, so that anything shown from them hides these.
    secret_places.recall(path)
    # If the run was killed or is still running, the last line of a file may be incomplete ("torn").
    torn = meta.get("status", "done") != "done"
    try:
        history = History(
            ops=read_ops(path, torn),
            events=load_events(path / "nodes") if (path / "nodes").is_dir() else {},
            observations=_read_dicts(path / "observations.jsonl", torn=torn),
            worker_states=_read_dicts(path / "worker_states.jsonl"),
            lag=_read_lag(path / "nodes" / "lag.jsonl"),
            facts=meta.get("facts") or RunFacts(),
            raft=Recording.of_run(path),
        )
    except HistoryError as error:
        raise RecordError(str(error)) from None
    except OSError as error:
        raise RecordError(f"{error.filename}: {error.strerror}") from None
    except MemoryError:
        raise RecordError(f"{path}: larger than this machine's memory") from None
    return Run(path, meta, history, _read_results(path / "results.json"))


def _read_meta(path: Path) -> dict[str, Any]:
    if not path.is_dir():
        problem = "not a directory" if path.exists() else "no such directory"
        raise RecordError(f"{path}: {problem}; expected a run directory, such as reports/runs/latest")
    if not (path / "run.json").exists():
        raise RecordError(f"{path}: not a run directory: it has no run.json")
    meta = _read_object(path / "run.json")
    if not isinstance(meta.get("facts", {}), dict):
        raise RecordError(f"{path / 'run.json'}: facts is {meta['facts']!r}; expected an object")
    return meta


def _read_history(path: Path, torn: bool) -> list[Op]:
    file = path / HISTORY
    raw = content(file) if file.exists() else b""
    if torn:
        raw = raw[: raw.rfind(b"\n") + 1]
    ops = sorted_ops(parse_ops(raw, file))
    _expect_length(path, len(ops))
    return ops


def _skim_history(path: Path, torn: bool, *, afresh: bool) -> Sequence[Op]:
    """Return operations that are read on demand. If the history cannot be scanned, read it whole instead.

    torn:   whether the last line of the history may be incomplete
    afresh: whether to ignore the run's saved digest, which is the result of an earlier scan
    """
    from crosswind.checkers.online.scan import IrregularError, Scan
    from crosswind.checkers.online.stored import StoredOps, read_digest

    file = path / HISTORY
    if not afresh and (digest := read_digest(file, path / DIGEST)):
        return StoredOps(file, path / DIGEST, digest)

    # Make a new digest in a temporary folder.
    with contextlib.ExitStack() as stack:
        folder = Path(tempfile.mkdtemp(prefix="crosswind-digest-"))
        stack.callback(shutil.rmtree, folder, ignore_errors=True)
        scan = Scan(file, folder, keyed=is_keyed(path))
        with contextlib.suppress(IrregularError):
            ops = StoredOps(file, folder, scan.finish())
            # A scan may stop before the end of the file. That is expected only if the last line is torn. Otherwise the
            # history is read whole below.
            if torn or scan.bytes == file.stat().st_size:
                _expect_length(path, len(ops))
                # The operations need the folder, so remove it only when they are no longer used.
                weakref.finalize(ops, stack.pop_all().close)
                return ops
    return _read_history(path, torn)


def _expect_length(path: Path, length: int) -> None:
    """Raise RecordError if the history's length differs from the count saved in columns/.

    Without this check, a history file that was truncated between two lines would look complete.
    """
    columns = path / "columns" / "columns.json"
    expected_length = _read_object(columns).get("count") if columns.exists() else None
    if expected_length is not None and expected_length != length:
        raise RecordError(
            f"{path / HISTORY}: {length} operations; expected {expected_length}, the count in columns/;"
            " the file may have been cut short"
        )


def _read_object(path: Path) -> dict[str, Any]:
    """Read a JSON object from a file. Raises RecordError if it is unreadable or has another schema version."""
    try:
        value = loads(content(path))
    except ValueError as error:
        raise RecordError(f"{path}: not JSON, or cut short ({error})") from None
    except OSError as error:
        raise RecordError(f"{path}: {error.strerror}") from None
    if not isinstance(value, dict) or value.get("schema") != SCHEMA:
        schema = value.get("schema") if isinstance(value, dict) else None
        raise RecordError(f"{path}: written with schema {schema!r}; this version reads schema {SCHEMA}")
    return value


def _read_dicts(path: Path, *, torn: bool = False) -> list[dict[str, Any]]:
    records = read_records(path, torn=torn) if path.exists() else []
    for number, record in records:
        if not isinstance(record, dict) or not isinstance(record.get("time_ns"), int):
            raise RecordError(f"{path}:{number}: expected a JSON object with a time_ns")
    return [record for _, record in records]


def _read_lag(path: Path) -> list[tuple[int, int]]:
    lags = []
    for number, record in read_records(path) if path.exists() else []:
        match record:
            case [int(time_ns), int(lag_ns)]:
                lags.append((time_ns, lag_ns))
            case _:
                raise RecordError(f"{path}:{number}: expected [time_ns, lag_ns]")
    return lags


def _read_results(path: Path) -> tuple[Verdict, ...] | None:
    if not path.exists():
        return None
    results = _read_object(path)
    try:
        return tuple(_verdict(record) for record in results["verdicts"])
    except (KeyError, TypeError, ValueError) as error:
        raise RecordError(
            f"{path}: the verdicts are not in the format that this version writes ({error!r})"
        ) from None


def _verdict(record: dict[str, Any]) -> Verdict:
    """Convert one verdict of results.json. Fields that earlier releases did not write get their defaults."""
    anomalies = [
        Anomaly(
            anomaly["kind"],
            anomaly["message"],
            tuple(anomaly["ops"]),
            tuple(anomaly["events"]),
            anomaly["time_ns"],
            tuple(Dependency(**step) for step in anomaly.get("cycle", ())),
        )
        for anomaly in record["anomalies"]
    ]
    return Verdict(
        record["checker"],
        Validity(record["valid"]),
        record["summary"],
        tuple(anomalies),
        record["evidence"],
        warnings=tuple(record.get("warnings", ())),
        workload=str(record.get("workload", "")),
    )
