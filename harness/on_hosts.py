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
    # The child must be able to import the modules that this process loaded by their paths, such as test files.
    module_files = {}
    for name, module in list(sys.modules.items()):
        if file := _file_of(module):
            module_files[name] = file

    with (
        TemporaryFile() as request,
        TemporaryFile() as response,
        TemporaryFile() as bug_report,
        received_from_child() as log_fd,
        output_for_child() as terminal_fd,
    ):
        # The request has two parts. The child applies the first, because it needs those paths to unpickle the second.
        pickle.dump((sys.path, sys.argv, sys.orig_argv, module_files, FLAGS, SESSION), request)
        cloudpickle.dump(function, request)
        request.seek(0)

        child_fds = [request.fileno(), response.fileno(), log_fd, terminal_fd]
        program = child_command(__name__, *child_fds, report_fd=bug_report.fileno())
        exit_code = execute(program, os.environ, pass_fds=[*child_fds, bug_report.fileno()])

        raise_reported(bug_report.fileno())
        if exit_code != 0:
            raise ClusterError(f"the process that ran in the `hosts` network ended with code {exit_code}")
        response.seek(0)
        result, error = pickle.load(response)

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


class _FinderByPath:
    """An import finder for the modules that the parent process loaded from file paths."""

    def __init__(self, files: Mapping[str, str]) -> None:
        self._files = files

    def find_spec(self, name: str, *_: object) -> ModuleSpec | None:
        return spec_from_file_location(name, self._files[name]) if name in self._files else None


def _picklable(error: BaseException) -> BaseException:
    """Return an error that survives pickling, with its traceback as a note."""
    # Skip the leading frames that pytest would hide.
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


def _main(request: IO[bytes], response: IO[bytes]) -> None:
    """Run as the child process: call the function in `request`, and write (result, error) to `response`."""
    __tracebackhide__ = True
    signal.signal(signal.SIGINT, signal.default_int_handler)
    sys.path[:], sys.argv, sys.orig_argv, module_files, flags, session = pickle.load(request)
    sys.meta_path.append(_FinderByPath(module_files))
    FLAGS.update(flags)
    SESSION.update(session)

    try:
        function = pickle.load(request)
        outcome = cloudpickle.dumps((function(), None))
    except BaseException as error:
        outcome = cloudpickle.dumps((None, _picklable(error)))
    response.write(outcome)
    for stream in (response, sys.stdout, sys.stderr):
        stream.flush()
    # A normal exit would wait for the clients' threads, and one of them may wait forever for a host that is gone.
    os._exit(0)


if __name__ == "__main__":
    _request_fd, _answer_fd, _log_fd, _terminal_fd = map(int, sys.argv[1:])
    with sent_to_parent(_log_fd), answering_sigquit(_terminal_fd):
        _main(os.fdopen(_request_fd, "rb"), os.fdopen(_answer_fd, "wb"))
