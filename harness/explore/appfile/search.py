"""Explores an app.toml: its commands, or the requests of a recording."""

from __future__ import annotations

import contextlib
import shlex
import shutil
import socket
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

from crosswind.checkers.words import count
from crosswind.clusters.container import holders
from crosswind.clusters.proxies.link_names import parse_links
from crosswind.harness.errors import PlanError
from crosswind.harness.explore.appfile import compose, roles, shell, urls
from crosswind.harness.explore.appfile.cases import REQUESTS, Chooser
from crosswind.harness.explore.appfile.confinement import Confinement
from crosswind.harness.explore.appfile.file import AppFile, variable
from crosswind.harness.explore.appfile.front import Front
from crosswind.harness.explore.appfile.recorder import Recorded, Recorder, Recording
from crosswind.harness.explore.judgement.actions import Case
from crosswind.harness.explore.judgement.api import explore_cases
from crosswind.harness.explore.judgement.pairs import of_commands
from crosswind.harness.explore.search.arguments import links_of
from crosswind.harness.explore.state import Stores
from crosswind.harness.scripted import App
from crosswind.reports.account import Account
from crosswind.reports.exploration.judgement import RECORDINGS, Judgement
from crosswind.reports.secrets import learn_settings

# How long the stores must stay the same after a recorded request, without workers and with them. A worker
# may poll once a second.
QUIET_S = 0.05
WORKER_QUIET_S = 1.3


def explore_file(
    file: AppFile,
    names: Sequence[str],
    recorded: Sequence[str] | None,
    repeat: Callable[[Case], str],
    options: Mapping[str, Any],
) -> Judgement:
    """Explore an app.toml, and return the result. Raises PlanError or ClusterError.

    names:    the names of the cases to explore, such as "pay" or "pay+refund"; by default all
    recorded: the command whose requests are recorded and explored. If it is empty, the user sends requests by hand.
              If it is None, the file's own commands are explored
    repeat:   returns the shell command that explores one case again
    options:  keyword arguments for `explore_cases`
    """
    learn_settings(file.scripts())
    options = {"allow_gaps": file.allow_gaps, **options}
    links = parse_links("allow_gaps", links_of(options["allow_gaps"]))
    # A link is (caller, server). A server with one of these characters is an address or a socket, and not a role.
    # The confinement must let such calls through.
    external_links = [(caller, server) for caller, server in links if not set(server).isdisjoint(":/@")]
    with contextlib.ExitStack() as stack:
        if file.compose:
            stack.enter_context(holders.keeping())
            file = compose.with_roles(file)
        confinement = Confinement(file, external_links, is_recorded=bool(recorded))
        stack.callback(confinement.close)
        stack.enter_context(confinement.advising())
        commands = shell.Shell(file, confinement if sys.platform == "linux" else None)
        rules = replace(file.rules, prepare=commands.prepare)
        cases: Sequence[Case] | Callable[[App, Stores, Account], Sequence[Case]]
        if recorded is None:
            cases = _of_commands(file, commands, names)
            url = ""
        else:
            session = _RecordingSession(file, commands, recorded, dict(_listeners(file, stack)), names)
            stack.callback(session.front.close)
            cases = session.cases
            url = session.url
            rules = replace(rules, prepare=session.prepare)

        if file.compose:
            system = replace(file.compose, enclosure=confinement)
        else:
            system = roles.system(file, url, confinement)
            for name, value in urls.inherited_urls(file).items():
                print(f"${name} would lead past the roles, so its default is {value or 'empty'} here")
        options["watch"] = confinement.watch
        return explore_cases(system, cases, rules, title=str(file.path), command=repeat, **options)


def describe(file: AppFile) -> None:
    """Print what an exploration would start, and start nothing. Raises PlanError or ClusterError."""
    if file.compose:
        file = compose.with_roles(file, is_dry=True)
    else:
        for name in file.roles:
            if name in file.stores:
                kind = file.stores[name].store
            elif file.services[name].port:
                kind = "server"
            else:
                kind = "worker"
            print(f"  {name}  {kind}")
    print(f"$URL would lead to {next(iter(file.entries), 'no service')}. Nothing was started.")


def _of_commands(file: AppFile, commands: shell.Shell, names: Sequence[str]) -> list[Case]:
    if file.compose and file.path.suffix != ".toml":
        raise PlanError(
            f"{file.path}: say what to explore: use `-- COMMAND` to record a test or a script,"
            " or --record to record your clicks"
        )
    if not file.commands:
        raise PlanError(
            f'{file.path}: commands: missing; add one, such as commands.pay = "curl -X POST $URL/pay", or record'
            " requests with `-- COMMAND` or --record"
        )
    return of_commands(
        {commands.action(name): script for name, script in file.commands.items()}, names, file.path
    )


def _listeners(file: AppFile, stack: contextlib.ExitStack) -> Iterator[tuple[str, socket.socket]]:
    """Yield (role, recorder's listening socket). The sockets are opened first, since the roles need their addresses."""
    if not file.entries:
        raise PlanError(
            f"{file.path}: roles: no service has a port, so there is nothing to record; add `port` to a service"
        )
    for role, port in file.entries.items():
        try:
            yield role, stack.enter_context(socket.create_server(("127.0.0.1", port)))
        except OSError:
            raise PlanError(
                f"{file.path}: front: the recorder cannot listen on port {port}; stop the program that uses it,"
                " or choose another port"
            ) from None


class _RecordingSession:
    """One recording session. It runs the user's command, and turns the recorded requests into cases."""

    def __init__(
        self,
        file: AppFile,
        commands: shell.Shell,
        command: Sequence[str],
        listeners: Mapping[str, socket.socket],
        names: Sequence[str],
    ) -> None:
        """Prepare a session. Raises PlanError if the command's program does not exist.

        command:   the command to record; empty if the user sends the requests by hand
        listeners: {role: the recorder's socket for it}. $URL leads to the first
        names:     the names of the cases to explore; empty for all
        """
        self._file = file
        self._commands = commands
        self._listeners = listeners
        self._names = names
        self._addresses = {
            role: "{}:{}".format(*listener.getsockname()) for role, listener in listeners.items()
        }
        self.url = f"http://{next(iter(self._addresses.values()))}"
        self._command = command
        self.front = Front()

        # The program cannot be looked up yet if a service's `setup` may still create it, or if its name has a variable.
        has_setup = any(service.setup for service in file.services.values())
        can_be_checked = command and not (self._is_script or has_setup or "$" in command[0])
        if can_be_checked and not shutil.which(command[0]):
            raise PlanError(
                f"{command[0]}: no such program; after `--`, give the command that sends requests to $URL"
            )

    @property
    def _is_script(self) -> bool:
        """Tell whether the command is one argument with spaces or other shell syntax, and so needs a shell."""
        return len(self._command) == 1 and shlex.quote(self._command[0]) != self._command[0]

    def prepare(self, app: App) -> None:
        """Run `prepare`, during which a service may already call its own address."""
        for role, listener in self._listeners.items():
            self.front.serve(app, role, listener)
        self._commands.prepare(app)

    def cases(self, app: App, stores: Stores, account: Account) -> list[Case]:
        """Record requests, and return their cases."""
        rules = self._file.rules
        # A node without an address is a background worker.
        has_workers = any(not app.node(name).address for name in app.names)
        quiet_s = rules.quiet_s or (WORKER_QUIET_S if has_workers else QUIET_S)

        def print_write(write: Recorded) -> None:
            # Only a user who records by hand needs to see each write at once.
            if not self._command:
                tables = sorted({change.table for change in write.changes})
                print(f"  recorded {write.request.name()}: {', '.join(tables)}", flush=True)

        recorder = Recorder(app, stores, quiet_s, rules.timeout_s, print_write)
        self.front.recorder = recorder
        for role, listeners in self._listen(app).items():
            for listener in listeners:
                self.front.serve(app, role, listener)
        exit_code = self._run(app) if self._command else self._wait()
        recording = recorder.finish()
        self.front.hang_up()

        print(
            f"recorded {count(recording.seen, 'request')}, of which {len(recording.writes)} wrote", flush=True
        )
        if problem := _problem_of(recording, exit_code):
            account.leave_out(RECORDINGS, "the recording", problem)
        cases = Chooser(recording, rules, account).cases(self._names)
        for entry in account:
            # Print the requests that were left out for harmless reasons. The final summary lists the real gaps.
            if entry.unit == REQUESTS and not entry.is_gap:
                times = f" ({entry.size} times)" if entry.size > 1 else ""
                print(f"  {entry.case}{times}: {entry.reason}")
        return cases

    def _listen(self, app: App) -> dict[str, list[socket.socket]]:
        """Return the recorder's sockets by role. With a Compose file, the recorder also takes the published ports."""
        served = {role for name, role in app.roles.items() if app.node(name).address}
        listeners = {role: [listener] for role, listener in self._listeners.items() if role in served}
        if not listeners:
            raise PlanError(
                f"{self._file.path}: {', '.join(self._listeners)} has no port; set `entry` to a service that has a port"
            )
        for role, address in compose.published(self._file, app).items():
            listeners[role] += compose.hand_over(app, address.port)
            self._addresses[role] = str(address)
        self.url = f"http://{self._addresses[next(iter(listeners))]}"
        return listeners

    def _run(self, app: App) -> int | None:
        env = self._commands.variables(app) | {
            variable(role): address for role, address in self._addresses.items()
        }
        env["URL"] = self.url
        env["FILES"] = str(self._commands.directory(app))
        if self._is_script:
            arguments = ["bash", "-ec", *self._command]
        else:
            arguments = [roles.expand(argument, env) for argument in self._command]
        print(f"recording what the command sends to $URL, which is {self.url}", flush=True)
        code = self._commands.record(app, arguments, env, self._addresses)
        print(flush=True)  # the command has our terminal, and may not have ended its last line
        return code

    def _wait(self) -> int:
        print(f"Open {self.url} and use the application. Press Enter here when you are done.", flush=True)
        if not sys.stdin or not sys.stdin.readline():
            raise PlanError(
                "--record needs a terminal, because you end the recording with Enter; without a terminal,"
                " record a command with `-- COMMAND`"
            )
        return 0


def _problem_of(recording: Recording, exit_code: int | None) -> str | None:
    """Return what is wrong with a recording and how to mend it, or None."""
    if exit_code:
        problem = f"the recorded command exited with {exit_code}; make it pass without faults"
    elif not recording.seen:
        problem = "no request arrived; send them to $URL, and put single quotes around it on the command line"
    elif not recording.writes:
        problem = (
            "no request changed the stores; check that the application uses the roles, and that you log in"
        )
    else:
        return None
    statuses = {request.status for request in recording.unchanged}
    # Frameworks answer with these statuses if the host, the origin or a CSRF token is wrong.
    if statuses & {"400", "403", "419", "421", "422"}:
        problem += ". If the application checks the host or the origin, give it $URL as its own address"
    return problem
