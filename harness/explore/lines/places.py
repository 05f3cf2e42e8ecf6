"""Maps the frames of a stack to the user's files, and chooses the one to show."""

from __future__ import annotations

import itertools
import json
import linecache
import os
import re
from collections import defaultdict
from dataclasses import replace
from functools import cache, cached_property
from pathlib import Path

from crosswind.reports.exploration.excerpt import excerpt_of
from crosswind.reports.exploration.result import Trial
from crosswind.reports.exploration.statement import Frame, Statement
from crosswind.reports.secrets import hide

_PACKAGES = ("site-packages", "dist-packages", "node_modules", "vendor", "vendor_ruby", "gems", "pkg/mod")
_INSTALLED = re.compile(rf".*/(?:{'|'.join(_PACKAGES)}|usr/share/(?:php|nodejs))/|(?=.*@v\d)")
_STANDARD = re.compile(r"^(<|GOROOT/|javax?/|jdk/|sun/|kotlin/)|/lib(64)?/(python\d|ruby/)")
_CROSSWIND = tuple(f"{Path(__file__).resolve().parents[3] / it}/" for it in ("harness", "clusters", "system"))
# These are passed over where an application is installed like them.
_DRIVERS = re.compile(
    r"^[^/]*(sql|psycopg|pg|postgres|maria|redis|mongo|peewee|tortoise|knex|sequel|orm\b|prisma|kysely|objection"
    r"|bookshelf|bluebird|active(record|support|model)|connection_pool|doctrine|urllib|requests|http|anyio|gevent)"
    r"|^(django/(db|utils)|zope|transaction|database/sql|net|internal|runtime|io|bufio|gorm.io)/|Illuminate/Database/"
    r"|^(org|com|io)/(postgresql|mariadb|mysql|zaxxer|hibernate|jooq|apache/ibatis|mybatis)/"
    r"|^org/springframework/(aop|cglib|dao|data|jdbc|orm|transaction|util)/"
    r"|^github.com/(jackc|lib|go-sql-driver|jmoiron|redis)/"
)
# WordPress keeps its driver among its own files.
_BUNDLED_DRIVER = re.compile(r"/(class-wpdb|wp-db)\.php$")
# The frames beyond a server's loop have only started the program.
_SERVER = re.compile(
    r"(^|/)(socketserver\.py|asyncio/events\.py|(wsgiref|gunicorn|waitress|webrick|puma)/|(celery|rq)/worker"
    r"|django/core/management/base\.py|org/springframework/web/(method|servlet)"
    r"|jakarta/servlet|org/apache/catalina)"
)
_MOST_FOLDERS = 50_000


class Places:
    """The places of the statements of one project."""

    def __init__(self, folder: Path) -> None:
        self._folder, self._frame = folder.resolve(), cache(self._find_frame)
        # {the innermost frames of the user's: {the frame that called them: the statements that it sent}}
        self._sent: dict[tuple[Frame, ...], dict[Frame, set[str]]] = defaultdict(lambda: defaultdict(set))

    def with_stacks(self, trial: Trial) -> list[Statement]:
        """Return the excerpt of a trial whose messages have stacks."""
        stacks = {}
        reasons = {}
        for message in (it for it in trial.messages if it.stack):
            rows = json.loads(message.stack)
            if isinstance(rows, str):
                reasons[message.exchange] = rows
                continue
            stack = stacks[message.exchange] = tuple(self._frame(*it) for it in rows)
            own = () if message.routine else _own(stack)
            for at, caller in enumerate(own):
                self._sent[own[:at]][caller].add(message.statement or message.label)
        return [
            replace(it, stack=stacks.get(it.exchange, ()), remark=reasons.get(it.exchange, ""))
            for it in excerpt_of(trial)
        ]

    def with_place(self, statement: Statement) -> Statement:
        """Return a statement with the frame to show, or with the reason why there is none."""
        if own := _own(statement.stack):
            at = next(
                at for at in range(len(own)) if at + 1 == len(own) or not self._is_helper(own[: at + 1])
            )
            return replace(statement, place=own[at], remark=f"through {own[0]}" if at else "")
        if not statement.stack:
            return replace(statement, remark=statement.remark or "no stack was taken")
        above = (it for it in _of_request(statement.stack) if not _STANDARD.search(it.file))
        place = next((it for it in above if not _DRIVERS.search(it.file)), None)
        if place and not statement.name.startswith("COMMIT"):
            return replace(statement, place=place)
        return replace(statement, remark="a library sent it, with no frame of your code on the stack")

    def _is_helper(self, frames: tuple[Frame, ...]) -> bool:
        """Tell whether a line sends whatever it is given: two of its callers have no statement in common."""
        return any(a.isdisjoint(b) for a, b in itertools.combinations(self._sent[frames].values(), 2))

    def _find_frame(self, file: str, line: int, function: str, code: str) -> Frame:
        file = file.rpartition("/crosswind-view")[2]
        installed = _INSTALLED.match(file.removeprefix(str(self._folder)))
        name = installed.string[installed.end() :] if installed else file
        if file.startswith(_CROSSWIND) or (not installed and _STANDARD.search(file)):
            return Frame(file, line, function, hide(code))
        if not installed and code and _line(Path(file), line) == code:
            paths = [Path(file)]
        else:  # it is in a container, or was compiled or installed from the project
            paths = [it for it in self._files[Path(name).name] if _is_source(it, name, line, function, code)]
            longest = max((_shared(it, name) for it in paths), default=0)
            paths = [
                it for it in paths if _shared(it, name) == (len(Path(name).parts) if installed else longest)
            ]
            paths = [path for path in paths if path.is_relative_to(self._folder)] or paths
        if len(paths) != 1:
            return Frame(name, line, function, hide(code))
        shown = paths[0].relative_to(Path.cwd()) if paths[0].is_relative_to(Path.cwd()) else paths[0]
        return Frame(str(shown), line, function, hide(_line(paths[0], line))[:300], is_own=True)

    @cached_property
    def _files(self) -> dict[str, set[Path]]:
        """Return the files by name. Those of the working directory count if the app.toml lies below that."""
        files = defaultdict(set)
        above = os.walk(Path.cwd()) if Path.cwd() in self._folder.parents else ()
        for folder, below, names in itertools.islice(
            itertools.chain(os.walk(self._folder), above), _MOST_FOLDERS
        ):
            below[:] = [it for it in below if it not in _PACKAGES and not it.startswith(".")]
            for name in names:
                files[name].add(Path(folder, name))
        return files


def _is_source(path: Path, name: str, line: int, function: str, code: str) -> bool:
    """Tell whether a file of the project fits a frame: by the line's text, or else by the package and function."""
    if code:
        return _line(path, line) == code
    if path.suffix != ".go":
        return _shared(path, name) == len(Path(name).parts) and bool(_line(path, line))
    before = "".join(linecache.getlines(str(path))[:line])
    package, *names = re.findall(r"\w+", function)
    declared = re.findall(r"(?m)^func (?:\(.*?\) )?(\w+)", before)[-1:]
    return f"package {package}" in before and bool(set(declared) & set(names)) and bool(_line(path, line))


def _shared(path: Path, name: str) -> int:
    """Return the number of parts with which two paths end alike."""
    pairs = zip(reversed(path.parts), reversed(Path(name).parts), strict=False)
    return sum(1 for _ in itertools.takewhile(lambda it: it[0] == it[1], pairs))


def _line(path: Path, number: int) -> str:
    return linecache.getline(str(path), number).strip()


def _of_request(stack: tuple[Frame, ...]) -> list[Frame]:
    inner = itertools.takewhile(lambda it: it.is_own or not _SERVER.search(it.file), stack)
    return [it for it in inner if not (_BUNDLED_DRIVER.search(it.file) or it.file.startswith(_CROSSWIND))]


def _own(stack: tuple[Frame, ...]) -> tuple[Frame, ...]:
    return tuple(it for it in _of_request(stack) if it.is_own)
