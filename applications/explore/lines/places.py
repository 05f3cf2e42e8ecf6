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

from crosswind.applications.explore.lines.senders import Senders
from crosswind.applications.results.excerpt import excerpt_of
from crosswind.applications.results.result import Trial
from crosswind.reports.secrets import hide
from crosswind.reports.statement import Frame, Statement

_PACKAGES = ("site-packages", "dist-packages", "node_modules", "vendor", "vendor_ruby", "gems", "pkg/mod")
# Matches the path of an installed file up to the name of its package. The second branch is for a Go module, whose path
# has a version, as in "github.com/lib/pq@v1.10.9/conn.go". It matches the empty text, so nothing is cut off.
_INSTALLED = re.compile(rf".*/(?:{'|'.join(_PACKAGES)}|usr/share/(?:php|nodejs))/|(?=.*@v\d)")
_GO_MODULE = re.compile(r"@v\d.*\.go$")
_STANDARD = re.compile(r"^(<|GOROOT/|javax?/|jdk/|sun/|kotlin/)|/lib(64)?/(python\d|ruby/)")
_CROSSWIND = tuple(
    f"{Path(__file__).resolve().parents[3] / package}/"
    for package in ("applications", "harness", "clusters", "system")
)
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
_MAX_FOLDERS = 50_000


class Places:
    """Finds the line of the user's code that has sent each statement, within one project."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder.resolve()
        self._frame = cache(self._find_frame)
        self._own_frames = Senders()
        self._all_frames = Senders()

    def with_stacks(self, trial: Trial) -> list[Statement]:
        """Return the statements to show for a trial, each with the stack of its message, or the reason why it has none.

        Also note which callers send which statements. `with_place` needs that to recognise general helpers.
        """
        stacks = {}
        reasons = {}
        requests = trial.finding.subject.split("+") if trial.finding else []
        for message in trial.messages:
            if not message.stack:
                continue
            raw_frames = json.loads(message.stack)
            if isinstance(raw_frames, str):  # the reason why there is no stack
                reasons[message.exchange] = raw_frames
                continue
            stack = tuple(self._frame(*raw_frame) for raw_frame in raw_frames)
            stacks[message.exchange] = stack
            if not message.routine:
                text = message.statement or message.label
                self._own_frames.add(_user_frames(stack), text, requests)
                self._all_frames.add(_application_frames(stack), text, requests)
        return [
            replace(
                statement,
                stack=stacks.get(statement.exchange, ()),
                remark=reasons.get(statement.exchange, ""),
            )
            for statement in excerpt_of(trial)
        ]

    def with_place(self, statement: Statement) -> Statement:
        """Return a statement with the frames to show, or with the reason why there are none."""
        # A framework or the end of a block sends the COMMIT, so its line says nothing about the bug.
        if statement.ends_transaction:
            return replace(statement, remark="")
        if not statement.stack:
            return replace(statement, remark=statement.remark or "no stack was taken")

        frames = _user_frames(statement.stack)
        senders = self._own_frames
        # The application may be installed like a library, and the project has at most the file that starts it.
        if all(map(self._all_frames.is_on_nearly_all_stacks, frames)):
            frames = _application_frames(statement.stack)
            senders = self._all_frames
        if not frames:
            return replace(statement, remark="a library sent it, with no frame of your code on the stack")
        place, *callers = senders.deciding_frames(frames)
        remark = f"through {frames[0]}" if place != frames[0] else ""
        return replace(statement, place=place, callers=tuple(callers), remark=remark)

    def _find_frame(self, file: str, line: int, function: str, code: str) -> Frame:
        """Convert a raw frame. It counts as the user's if exactly one file of the project fits it."""
        # A confined program sees the user's files below this folder. What follows it is the real path.
        file = file.rpartition("/crosswind-view")[2]
        # The file of an installed package is named without the folder of packages, as in "django/db/utils.py".
        package_prefix = _INSTALLED.match(file.removeprefix(str(self._folder)))
        # `package_prefix` is None unless the file is installed. Its `string` is the whole text that was searched.
        name = package_prefix.string[package_prefix.end() :] if package_prefix else file
        # Crosswind's own files and the standard library are not the user's code, so no source is looked up for them.
        # They keep their whole path, `file`, even if Crosswind is installed as a package.
        if file.startswith(_CROSSWIND) or (not package_prefix and _STANDARD.search(file)):
            return Frame(file, line, function, hide(code))

        if not package_prefix and code and _source_line(Path(file), line) == code:
            # The file exists on this machine and has the expected line, so it is the source.
            paths = [Path(file)]
        else:
            # The file is in a container, or was compiled or installed from the project. So look for its source by name.
            # Three steps narrow the candidates: by the line, by the end of the path, and by the folder.
            paths = [
                path for path in self._files[Path(name).name] if _is_source(path, name, line, function, code)
            ]
            # An installed file must match with its whole name. Otherwise, the longest match wins.
            longest_match = max((_common_suffix_length(path, name) for path in paths), default=0)
            required_length = len(Path(name).parts) if package_prefix else longest_match
            paths = [path for path in paths if _common_suffix_length(path, name) == required_length]
            # Prefer files within the project to those elsewhere in the working directory.
            paths = [path for path in paths if path.is_relative_to(self._folder)] or paths
        if len(paths) != 1:
            return Frame(name, line, function, hide(code))

        [source] = paths
        shown_path = source.relative_to(Path.cwd()) if source.is_relative_to(Path.cwd()) else source
        return Frame(str(shown_path), line, function, hide(_source_line(source, line))[:300], is_own=True)

    @cached_property
    def _files(self) -> dict[str, set[Path]]:
        """Return the files by name. Those of the working directory count if the app.toml lies below that."""
        files = defaultdict(set)
        walks = [os.walk(self._folder)]
        if Path.cwd() in self._folder.parents:
            walks.append(os.walk(Path.cwd()))
        for folder, subfolders, names in itertools.islice(itertools.chain(*walks), _MAX_FOLDERS):
            # The walk skips the subfolders that are removed from this list.
            subfolders[:] = [
                name for name in subfolders if name not in _PACKAGES and not name.startswith(".")
            ]
            for name in names:
                files[name].add(Path(folder, name))
        return files


def _is_source(path: Path, name: str, line: int, function: str, code: str) -> bool:
    """Tell whether a file of the project fits a frame: by the line's text, or else by the package and function."""
    if code:
        return _source_line(path, line) == code
    if path.suffix != ".go":
        return _common_suffix_length(path, name) == len(Path(name).parts) and bool(_source_line(path, line))
    text_up_to_line = "".join(linecache.getlines(str(path))[:line])
    package, *names = re.findall(r"\w+", function)
    enclosing_function = re.findall(r"(?m)^func (?:\(.*?\) )?(\w+)", text_up_to_line)[-1:]
    return (
        f"package {package}" in text_up_to_line
        and bool(set(enclosing_function) & set(names))
        and bool(_source_line(path, line))
    )


def _common_suffix_length(path: Path, name: str) -> int:
    """Return the number of parts with which two paths end alike."""
    length = 0
    for part, other_part in zip(reversed(path.parts), reversed(Path(name).parts), strict=False):
        if part != other_part:
            break
        length += 1
    return length


def _source_line(path: Path, number: int) -> str:
    return linecache.getline(str(path), number).strip()


def _request_frames(stack: tuple[Frame, ...]) -> list[Frame]:
    inner_frames = itertools.takewhile(lambda frame: frame.is_own or not _SERVER.search(frame.file), stack)
    return [
        frame
        for frame in inner_frames
        if not (_BUNDLED_DRIVER.search(frame.file) or frame.file.startswith(_CROSSWIND))
    ]


def _user_frames(stack: tuple[Frame, ...]) -> tuple[Frame, ...]:
    return tuple(frame for frame in _request_frames(stack) if frame.is_own)


def _application_frames(stack: tuple[Frame, ...]) -> tuple[Frame, ...]:
    """Return the frames that belong neither to the standard library, nor to a database driver or another dependency."""
    frames = [
        frame
        for frame in _request_frames(stack)
        if frame.is_own or not (_STANDARD.search(frame.file) or _DRIVERS.search(frame.file))
    ]
    # In Go, only the paths of dependencies have a version, unless the application was installed as a module too.
    return tuple(frame for frame in frames if not _GO_MODULE.search(frame.file)) or tuple(frames)
