"""Runs the shell commands of an app.toml: `prepare`, the actions, and the command that is recorded."""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import IO

from crosswind._log import log, log_command, waiting_for
from crosswind.applications.appfile import compose
from crosswind.applications.appfile.confinement import PREPARE, RECORDED, TASK, Confinement
from crosswind.applications.appfile.diagnosis import advice_on_prepare
from crosswind.applications.appfile.file import AppFile
from crosswind.applications.appfile.reply_errors import body_has_error
from crosswind.applications.appfile.roles import addresses_of
from crosswind.applications.appfile.urls import OVERRIDING, UNSET
from crosswind.applications.appfile.variables import expand, variables
from crosswind.applications.explore.lines.repeating import hook_variables
from crosswind.applications.judgement.actions import Action, Answer, Reply, folder
from crosswind.applications.judgement.production.routing import SecondInstances
from crosswind.applications.sandbox.confinement.folders import below, entries
from crosswind.applications.sandbox.files.databases import HEADER
from crosswind.clusters.machine import process_tree
from crosswind.clusters.machine.environment import inherited_environment
from crosswind.harness.errors import PlanError
from crosswind.harness.scripted import App
from crosswind.system.interface import Address
from crosswind.system.program import Program

MAX_OUTPUT_BYTES = 1_000_000
# Files up to this size are copied into the commands' folder, since a command may write them, as it does a cookie jar.
_MAX_COPIED_BYTES = 64 * 1024
# A shell script that runs its arguments as a command. $0 is the file descriptor of a pipe from Crosswind. A background
# subshell waits until that pipe closes, as it does however Crosswind ends, and then kills the whole process group.
_GUARDED = f'(read -r _ <&"$0"; kill -KILL 0) >/dev/null 2>&1 & {UNSET}; exec "$@"'


def run(
    command: Sequence[str],
    env: Mapping[str, str],
    directory: Path,
    timeout_s: float | None = None,
    output: tuple[IO[bytes], IO[bytes]] | None = None,
) -> int | None:
    """Run a command unconfined, then kill all that it started. Return its exit code, or None after a timeout.

    output: the files for stdout and stderr. By default, the command uses this process's terminal
    """
    stdout, stderr = output or (None, None)
    # `_GUARDED` kills the command's process group when this pipe closes, which it does even if Crosswind is killed.
    read_end, write_end = os.pipe()
    try:
        process = subprocess.Popen(
            ["bash", "-c", _GUARDED, str(read_end), *command],
            env={**inherited_environment(), **env},
            cwd=directory,
            stdin=subprocess.DEVNULL if output else None,
            stdout=stdout,
            stderr=stderr,
            pass_fds=[read_end],
            start_new_session=True,
        )
        try:
            return process.wait(timeout_s)
        except subprocess.TimeoutExpired:
            return None
        finally:
            # Kill the descendants first, since some may have left the process group, and then the group.
            if process.returncode is None:
                process_tree.send(process_tree.family([process.pid]), signal.SIGKILL)
            with contextlib.suppress(ProcessLookupError, PermissionError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()
    finally:
        os.close(read_end)
        os.close(write_end)


class Shell:
    """Runs the shell commands of an app.toml.

    The commands run in a separate folder that mirrors the files next to app.toml. New files go into that folder.
    """

    def __init__(self, file: AppFile, confinement: Confinement | None = None) -> None:
        self._file = file
        self._confinement = confinement
        self._here = file.here.resolve()
        self._checked_commands: set[str] = set()
        # The commands whose output has an error of JSON-RPC or GraphQL even without a fault.
        self._commands_with_errors: set[str] = set()
        # How far above the file's folder the commands reach.
        self._levels_up = min(
            max(script.count("../") for script in file.scripts().values()), len(self._here.parents)
        )

    def addresses(self, app: App) -> dict[str, Address]:
        """Return {endpoint: the address at which commands reach it}."""
        return addresses_of(self._file, map(app.node, dict.fromkeys(app.roles.values())))

    def variables(self, app: App, fronts: Mapping[str, Address] | None = None) -> dict[str, str]:
        """Return a command's variables. fronts: {endpoint: its recorder's address}, if the command is recorded"""
        # A published port leads to the first instance.
        published = {} if isinstance(app, SecondInstances) else compose.published(self._file, app)
        addresses = self.addresses(app) | published | dict(fronts or {})
        return variables(self._file, addresses) | (compose.variables(app) if self._file.compose else {})

    def directory(self, app: App) -> Path:
        parts = self._here.parts
        return folder(app).joinpath(*parts[len(parts) - self._levels_up :])

    def prepare(self, app: App) -> None:
        """Fill the commands' folder, and run `prepare`. Raises PlanError."""
        real_folder = self._here
        mirror = self.directory(app)
        mirror.mkdir(parents=True, exist_ok=True)
        # Mirror the folder of the app.toml, and as many of its parents as the commands reach with "../".
        for _ in range(self._levels_up + 1):
            if self._confinement:
                view = self._confinement.sandbox(app.directory).view
                _mirror(below(view.root, real_folder), view.path(real_folder), mirror)
            else:
                _mirror(real_folder, real_folder, mirror)
            real_folder = real_folder.parent
            mirror = mirror.parent

        if not self._file.prepare:
            return
        code, _, errors = self._run(app, PREPARE, self._file.prepare, self._file.start_s)
        advice = advice_on_prepare(self._file, app)
        # The code is None after a timeout.
        if code != 0:
            outcome = f"exited with {code}" if code else f"did not end within start_s={self._file.start_s:g}"
            message = f"{self._file.path}: prepare: {outcome}: {_last_lines(errors) or 'it printed no error'}"
            raise PlanError(f"{message}\n{advice}" if advice else message)
        if advice:  # `curl` exits with 0 even after an HTTP error
            print(advice, flush=True)

    @waiting_for("the recorded command to end")
    def record(
        self, app: App, command: Sequence[str], env: Mapping[str, str], fronts: Mapping[str, Address]
    ) -> int | None:
        """Run the recorded command on our terminal, and return its exit code.

        fronts: {endpoint: recorder's address}
        """
        log_command("recording", command)
        if not self._confinement:
            return run(command, env, Path.cwd())
        sandbox = self._confinement.sandbox(app.directory)
        policy = self._confinement.policy(RECORDED, {**self.addresses(app), **fronts})
        # The command goes through a shell, since a shell can also run a script that has no #! line.
        command = ["bash", "-c", 'exec "$@"', "bash", *command]
        directory = sandbox.view.path(Path.cwd())
        # `changes` returns what has changed since its last call. This discards the changes of `setup` and `prepare`.
        sandbox.view.changes()
        terminal_fds = (0, 1, 2)
        code = sandbox.run(command, policy, _environment(env), directory, terminal_fds)
        self._confinement.end_recording()
        return code

    def action(self, name: str) -> Action:
        """Wrap the named shell command in an `Action`.

        Its reply has no HTTP status yet. That is added later from the traffic that the proxies saw.
        """

        def perform(app: App) -> Reply:
            code, output, errors = self._run(
                app, f"commands.{name}", self._file.commands[name], self._file.rules.timeout_s
            )
            # Only a command's first run is checked, since later ones may fail by a fault.
            if name not in self._checked_commands:
                self._checked_commands.add(name)
                if body_has_error(output):
                    self._commands_with_errors.add(name)
                if code in (126, 127):  # the shell cannot execute the program, or cannot find it
                    raise PlanError(
                        f"{self._file.path}: commands.{name}: {_last_lines(errors)}; install the program,"
                        " or correct its path"
                    )
                if code:
                    print(
                        f"{name} exits with {code}: {_last_lines(errors) or 'it printed no error'}",
                        flush=True,
                    )
            if code is None:  # the command has timed out
                return Reply(Answer.NONE)
            is_html = output.startswith("<")
            if code:
                return Reply(Answer.ERROR, f"exit {code}", output, is_html)
            if name not in self._commands_with_errors and body_has_error(output):
                return Reply(Answer.ERROR, "with an error", output)
            return Reply(Answer.SUCCESS, "", output, is_html)

        return Action(name, perform)

    def task(self, name: str) -> Action:
        """Wrap the named task in an `Action`. Nobody reads its output, so that is not compared."""
        key = TASK + name

        def perform(app: App) -> Reply:
            script = f'cd "$HERE"\n{self._file.tasks[name]}'
            code, _, errors = self._run(app, key, script, self._file.rules.timeout_s)
            if code and key not in self._checked_commands:
                print(f"{key} exits with {code}: {_last_lines(errors) or 'it printed no error'}", flush=True)
            self._checked_commands.add(key)
            if code is None:
                return Reply(Answer.NONE)
            return Reply(Answer.ERROR, f"exit {code}") if code else Reply(Answer.SUCCESS)

        return Action(name, perform, is_task=True)

    def _task_variables(self, app: App) -> dict[str, str]:
        """Return the variables of a task. It is a part of the application, so it has the `env` of the main service."""
        env = self.variables(app)
        services = self._file.services
        role = next((name for name in (*self._file.entries, *services) if name in services), None)
        if role and not self._file.compose:
            program = Program((), env=services[role].env)
            program.here = self._here
            settings = program.start(app.node(role), list(map(app.node, app.names))).env
            known_values = env | {"PATH": os.environ.get("PATH", os.defpath)}
            env |= {name: expand(str(text), known_values) for name, text in settings.items()}
        if self._confinement:
            env = self._confinement.sandbox(app.directory).view.environment(env)
        return env | hook_variables(app, _environment(env))

    def _run(self, app: App, program: str, script: str, timeout_s: float) -> tuple[int | None, str, str]:
        """Run a script, and return its exit code (None after a timeout), stdout and stderr.

        The output goes to temporary files, since a pipe would stay open as long as any child process lives.
        """
        log.info("%s: running %s", program, script)
        with (
            waiting_for(f"{program} to end"),
            tempfile.TemporaryFile() as output,
            tempfile.TemporaryFile() as errors,
        ):
            command = ["bash", "-ec", script]
            env = self._task_variables(app) if program.startswith(TASK) else self.variables(app)
            directory = self.directory(app)
            if self._confinement:
                sandbox = self._confinement.sandbox(app.directory)
                policy = self._confinement.policy(program, self.addresses(app))
                with Path(os.devnull).open("rb") as nothing:
                    streams = [stream.fileno() for stream in (nothing, output, errors)]
                    code = sandbox.run(command, policy, _environment(env), directory, streams, timeout_s)
            else:
                code = run(command, env, directory, timeout_s, (output, errors))
            return code, _text(output), _text(errors)


def _environment(env: Mapping[str, str]) -> dict[str, str]:
    return {
        name: value for name, value in {**inherited_environment(), **env}.items() if name not in OVERRIDING
    }


def _mirror(source: Path, target: Path, mirror: Path) -> None:
    """Make a folder's files appear in `mirror`: copy small files, and link to everything else.

    source, target: the folder's paths for this process, and for the commands
    """
    new_entries = [entry for entry in entries(source) if not os.path.lexists(mirror / entry.name)]
    for entry in new_entries:
        with contextlib.suppress(OSError):  # it is gone, or cannot be read
            is_small = entry.is_file() and entry.stat().st_size <= _MAX_COPIED_BYTES
            # An SQLite file is never copied, because commands must fill the database that the services use.
            if is_small and not Path(entry).read_bytes().startswith(HEADER):
                shutil.copy(entry, mirror)
            else:
                (mirror / entry.name).symlink_to(target / entry.name)


def _text(file: IO[bytes]) -> str:
    file.seek(0)
    return file.read(MAX_OUTPUT_BYTES).decode(errors="replace").strip()


def _last_lines(errors: str) -> str:
    return " ".join(" ".join(errors.splitlines()[-3:]).split())
