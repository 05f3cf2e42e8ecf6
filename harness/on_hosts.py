"""Calls a function in a new process on the clients' host (netns/hosts/client_host.py), and returns its result."""

from __future__ import annotations

import contextlib
import os
import pickle
import signal
import subprocess
import sys
import traceback
from collections.abc import Callable, Mapping, Sequence
from importlib.machinery import ModuleSpec
from importlib.util import spec_from_file_location
from tempfile import TemporaryFile
from typing import IO, Any, TypeVar, cast

import cloudpickle

from crosswind._bugs import child_command, raise_reported
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine.supervisor_client import python_env
from crosswind.clusters.netns.hosts.client_host import command
from crosswind.harness.defaults import FLAGS, SESSION
from crosswind.harness.hang_report import answering_sigquit, output_for_child, passing_sigquit_to
from crosswind.harness.log import received_from_child, sent_to_parent

T = TypeVar("T")
SAVED_WITHIN_S = 60.0


def call(function: Callable[[], T]) -> T:
    """Call a copy of the function in a process on the clients' host. Return its result, or raise its exception."""
    __tracebackhide__ = True
    files = {name: file for name, module in list(sys.modules.items()) if (file := _file_of(module))}
    with (
        TemporaryFile() as request,
        TemporaryFile() as answer,
        TemporaryFile() as report,
        received_from_child() as log_fd,
        output_for_child() as terminal_fd,
    ):
        pickle.dump((sys.path, sys.argv, sys.orig_argv, files, FLAGS, SESSION), request)
        cloudpickle.dump(function, request)
        request.seek(0)
        passed = [request.fileno(), answer.fileno(), log_fd, terminal_fd]
        program = child_command(__name__, *passed, report_fd=report.fileno())
        code = execute(program, os.environ, pass_fds=[*passed, report.fileno()])
        raise_reported(report.fileno())
        if code != 0:
            raise ClusterError(f"the process that ran in the `hosts` network ended with code {code}")
        answer.seek(0)
        result, error = pickle.load(answer)
    if error is not None:
        raise error
    return cast("T", result)


def execute(program: Sequence[str], env: Mapping[str, str], **how: Any) -> int:
    """Run a program in new network namespaces, and return its exit code. On Ctrl-C, give it time to save its run."""
    with subprocess.Popen(
        command(program), env=python_env(env), stdin=subprocess.DEVNULL, start_new_session=True, **how
    ) as process:
        try:
            with answering_sigquit(), passing_sigquit_to(process.pid):
                return process.wait()
        except BaseException:
            process.send_signal(signal.SIGINT)
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(SAVED_WITHIN_S)
            raise
        finally:
            process.kill()


def uncopyable(thing: object) -> str:
    """Return why something cannot be copied into another process; "" if it can."""
    try:
        cloudpickle.dumps(thing)
    except Exception as error:
        return str(error)
    return ""


def _file_of(module: object) -> str | None:
    file = getattr(module, "__dict__", {}).get("__file__")
    return file if isinstance(file, str) else None


class _ByFile:
    """An import finder for the modules that the parent process loaded from file paths."""

    def __init__(self, files: Mapping[str, str]) -> None:
        self._files = files

    def find_spec(self, name: str, *_: object) -> ModuleSpec | None:
        return spec_from_file_location(name, self._files[name]) if name in self._files else None


def _portable(error: BaseException) -> BaseException:
    """Return an error that survives pickling, with its traceback as a note."""
    frame = error.__traceback__
    while frame is not None and "__tracebackhide__" in frame.tb_frame.f_locals:
        frame = frame.tb_next
    try:
        copy: BaseException = pickle.loads(cloudpickle.dumps(error))
    except Exception:
        copy = RuntimeError(f"{type(error).__name__}: {error}")
    if frame is not None:
        copy.add_note("".join(traceback.format_tb(frame)).rstrip())
    return copy


def _main(request: IO[bytes], answer: IO[bytes]) -> None:
    __tracebackhide__ = True
    signal.signal(signal.SIGINT, signal.default_int_handler)
    sys.path[:], sys.argv, sys.orig_argv, files, flags, session = pickle.load(request)
    sys.meta_path.append(_ByFile(files))
    FLAGS.update(flags)
    SESSION.update(session)
    try:
        outcome = cloudpickle.dumps((pickle.load(request)(), None))
    except BaseException as error:
        outcome = cloudpickle.dumps((None, _portable(error)))
    answer.write(outcome)
    for stream in (answer, sys.stdout, sys.stderr):
        stream.flush()
    os._exit(0)  # a client's thread may wait for ever for a host that is gone


if __name__ == "__main__":
    _request_fd, _answer_fd, _log_fd, _terminal_fd = map(int, sys.argv[1:])
    with sent_to_parent(_log_fd), answering_sigquit(_terminal_fd):
        _main(os.fdopen(_request_fd, "rb"), os.fdopen(_answer_fd, "wb"))
