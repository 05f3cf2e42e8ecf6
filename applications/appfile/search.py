"""Explores an app.toml: its commands, or the requests of a recording."""

from __future__ import annotations

import contextlib
import shlex
import shutil
import socket
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, NoReturn

from crosswind._log import open_waits
from crosswind.applications.appfile import compose, diagnosis, roles, shell, urls, variables
from crosswind.applications.appfile.cases import REQUESTS, Chooser
from crosswind.applications.appfile.check import Check, conclude
from crosswind.applications.appfile.confinement import PREPARE, Confinement
from crosswind.applications.appfile.copies.follower import Follower, Original
from crosswind.applications.appfile.copies.leader import Leader
from crosswind.applications.appfile.copies.permission import count_followers
from crosswind.applications.appfile.copies.transcript import Transcript
from crosswind.applications.appfile.file import AppFile, role_and_port
from crosswind.applications.appfile.front import Front
from crosswind.applications.appfile.histories import CommandHistory, RecordedHistory
from crosswind.applications.appfile.instances import cannot_run_twice
from crosswind.applications.appfile.production import Production
from crosswind.applications.appfile.recorder import Recorded, Recorder, Recording
from crosswind.applications.appfile.startup import Stage, Startup
from crosswind.applications.explore.search.arguments import links_of
from crosswind.applications.explore.search.options import Options
from crosswind.applications.judgement.actions import Case, Rules
from crosswind.applications.judgement.api import explore_cases
from crosswind.applications.judgement.cases.pairs import of_commands
from crosswind.applications.judgement.search.team import Alone, Team
from crosswind.applications.results.judgement import RECORDINGS, Judgement
from crosswind.applications.stores import Stores
from crosswind.checkers.verdict import Validity
from crosswind.checkers.words import count
from crosswind.clusters.container import holders
from crosswind.clusters.machine.addresses import Pair
from crosswind.clusters.proxies.link_names import parse_links
from crosswind.harness.defaults import seed_of_test
from crosswind.harness.errors import PlanError
from crosswind.harness.scripted import App
from crosswind.harness.scripted.order import RACE
from crosswind.reports.account import Account
from crosswind.reports.secrets import learn_settings
from crosswind.system.interface import Address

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
    options = {"allow_gaps": file.allow_gaps, **options}
    if recorded is None:
        return _explore(file, names, recorded, repeat, options, Alone())

    # The jobs of a recording are whole searches on copies of the application. They share the seed.
    follower_count = count_followers(file, _external_links(options["allow_gaps"]), options)
    is_automatic = options.pop("jobs", None) is None
    if options.get("seed") is None:
        options["seed"] = seed_of_test()
    explore = partial(_explore, file, names, recorded, repeat, options)
    if not follower_count:
        return explore(Alone())
    leader = Leader(follower_count, explore, file.rules.known, is_automatic=is_automatic)
    with contextlib.closing(leader):
        return explore(leader)


def _explore(
    file: AppFile,
    names: Sequence[str],
    recorded: Sequence[str] | None,
    repeat: Callable[[Case], str],
    options: Mapping[str, Any],
    team: Team,
) -> Judgement:
    with _prepared(file, names, recorded, options["allow_gaps"], team) as search:
        return search.run(search.cases, repeat, {**options, "team": team})


def check_file(
    file: AppFile, names: Sequence[str], recorded: Sequence[str] | None, options: Mapping[str, Any]
) -> Validity:
    """Start an app.toml, print what `explore_file` would explore with these arguments, and return the verdict.

    Raises PlanError or ClusterError.
    """
    began_s = time.monotonic()
    # The limit is meant for the search, and must not cut the start short.
    options = {"allow_gaps": file.allow_gaps, **options, "time_limit_s": None, "jobs": 1}

    def check(app: App, stores: Stores, account: Account) -> NoReturn:
        cases = search.cases(app, stores, account) if callable(search.cases) else search.cases
        has_changes = Check(
            quiet_s=_quiet_s(file.rules, app),
            budget_s=Options(seed=0, budget_s=options.get("budget_s")).orders_s,
            has_faults=options.get("faults") != RACE,
            began_s=began_s,
        ).run(app, stores, cases)
        raise _Checked(*conclude(account, search.confinement, has_changes=has_changes))

    try:
        with _prepared(file, names, recorded, options["allow_gaps"], Alone()) as search:
            search.run(check, str, options)
    except _Checked as checked:
        print(checked.line)
        return checked.validity
    raise AssertionError("the search has ended without asking for its cases")


class _Checked(Exception):
    """Ends a search before its first trial. line: the verdict for the terminal"""

    def __init__(self, validity: Validity, line: str) -> None:
        super().__init__(validity, line)
        self.line = line
        self.validity = validity


_Cases = Sequence[Case] | Callable[[App, Stores, Account], Sequence[Case]]


@dataclass(frozen=True, slots=True)
class _Search:
    """All that the search of an app.toml needs. cases: the cases, or a function that records them"""

    title: str
    system: Any
    cases: _Cases
    rules: Rules
    confinement: Confinement
    production: Production

    def run(self, cases: _Cases, repeat: Callable[[Case], str], options: Mapping[str, Any]) -> Judgement:
        def on_start(result: Judgement) -> None:
            self.production.report_to(result)
            if "on_start" in options:
                options["on_start"](result)

        watch = self.confinement.watch
        return explore_cases(
            self.system,
            cases,
            self.rules,
            title=self.title,
            command=repeat,
            watch=watch,
            **{**options, "on_start": on_start},
        )


@contextlib.contextmanager
def _prepared(
    file: AppFile, names: Sequence[str], recorded: Sequence[str] | None, allow_gaps: Any, team: Team
) -> Iterator[_Search]:
    """Set up the confinement and the recorder for the block, and yield the search. No role runs yet."""
    learn_settings(file.scripts())
    with contextlib.ExitStack() as stack:
        if file.compose:
            stack.enter_context(holders.keeping())
            file = compose.with_roles(file)
        hidden_servers = team.hidden_servers if isinstance(team, Follower) else None
        confinement = Confinement(
            file, _external_links(allow_gaps), is_recorded=bool(recorded), hidden_servers=hidden_servers
        )
        stack.callback(confinement.close)
        stack.enter_context(confinement.advising())
        startup = Startup()
        stack.enter_context(startup.explaining())

        commands = shell.Shell(file, confinement if sys.platform == "linux" else None)
        production = Production(file, list(map(commands.task, file.tasks)))
        session = None
        if recorded is not None:
            ports = team.original.ports if isinstance(team, Follower) else file.entries
            listeners = dict(_listeners(file, ports, stack))
            session = _RecordingSession(file, commands, recorded, listeners, names, production)
            stack.callback(session.front.close)
            cases: _Cases = partial(_recorded_cases, session, team, confinement)
        else:
            cases = _of_commands(file, commands, names, production)

        def prepare(app: App) -> None:
            startup.begin(Stage(lambda: PREPARE))
            (session or commands).prepare(app)
            startup.end()

        if file.compose:
            system = replace(file.compose, enclosure=confinement)
            startup.begin(Stage(_newest_wait))
        else:
            system = roles.system(file, session.addresses if session else {}, confinement, startup)
            for name, value in urls.inherited_urls(file).items():
                print(f"${name} would lead past the roles, so its default is {value or 'empty'} here")
        yield _Search(
            str(file.path), system, cases, replace(file.rules, prepare=prepare), confinement, production
        )


def _recorded_cases(
    session: _RecordingSession,
    team: Team,
    confinement: Confinement,
    app: App,
    stores: Stores,
    account: Account,
) -> list[Case]:
    """Make a recording, and return its cases. A leader offers it to its followers, and these repeat it."""
    if isinstance(team, Follower):
        recording, chooser = session.record(app, stores, account, team.original.transcript)
        cases = session.cases(recording, chooser, account)
        return team.shared_cases(cases, Transcript.of(recording, chooser))

    recording, chooser = session.record(app, stores, account)
    if isinstance(team, Leader) and (recording.direct_writes or confinement.has_private_changes):
        team.decline("a copy would lack what the recorded command has written to stores or files by itself")
    elif isinstance(team, Leader):
        ports = {endpoint: address.port for endpoint, address in session.addresses.items()}
        team.offer(Original(Transcript.of(recording, chooser), ports, confinement.folders))
    return session.cases(recording, chooser, account)


def _external_links(allow_gaps: Any) -> list[Pair]:
    """Return (caller, server) for the allowed links to outside servers. The confinement must let these through."""
    links = parse_links("allow_gaps", links_of(allow_gaps))
    # A server with one of these characters is an address or a socket, and not a role.
    return [(caller, server) for caller, server in links if not set(server).isdisjoint(":/@")]


def _expect_both_instances(file: AppFile, app: App) -> None:
    """Raise PlanError if an instance keeps exiting. A worker counts as started before it can find a lock taken."""
    if file.compose:  # Its restart policy says whether a container may exit.
        return
    for role in file.doubled:
        exited = [entry["node"] for entry in app.restarts if app.roles[entry["node"]] == role]
        if len(set(exited)) == 1:
            last_line = app.output(exited[0]).strip().rpartition("\n")[2]
            raise PlanError(
                f"{exited[0]} has exited: {last_line or 'it printed nothing'}\n{cannot_run_twice(role)}"
            )


def _newest_wait() -> str:
    """Return what the start of a Compose file waits for, such as "api to be ready"."""
    waits = open_waits()
    return waits[-1].what if waits else "the containers to start"


def _quiet_s(rules: Rules, app: App) -> float:
    # A node without an address is a background worker.
    has_workers = any(not app.node(name).address for name in app.names)
    return rules.quiet_s or (WORKER_QUIET_S if has_workers else QUIET_S)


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
            print(f"  {name}  {kind}, 2 instances" if name in file.doubled else f"  {name}  {kind}")
    print(f"$URL would lead to {next(iter(file.entries), 'no service')}. Nothing was started.")


def _of_commands(
    file: AppFile, commands: shell.Shell, names: Sequence[str], production: Production
) -> list[Case]:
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
    scripts = {commands.action(name): script for name, script in file.commands.items()}
    return of_commands(scripts, names, file.path, partial(production.extend, CommandHistory(scripts)))


def _listeners(
    file: AppFile, ports: Mapping[str, int], stack: contextlib.ExitStack
) -> Iterator[tuple[str, socket.socket]]:
    """Yield (endpoint, recorder's listening socket). They are opened first, since the roles need their addresses."""
    if not file.entries:
        raise PlanError(
            f"{file.path}: roles: no service has a port, so there is nothing to record; add `port` to a service"
        )
    for endpoint, port in ports.items():
        try:
            yield endpoint, stack.enter_context(socket.create_server(("127.0.0.1", port)))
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
        production: Production,
    ) -> None:
        """Prepare a session. Raises PlanError if the command's program does not exist.

        command:   the command to record; empty if the user sends the requests by hand
        listeners: {endpoint: the recorder's socket for it}. $URL leads to the first
        names:     the names of the cases to explore; empty for all
        """
        self._file = file
        self._commands = commands
        self._listeners = listeners
        self._names = names
        self._production = production
        # {endpoint: the address at which the recorded command reaches it}
        self.addresses = {
            endpoint: Address("{}:{}".format(*listener.getsockname()))
            for endpoint, listener in listeners.items()
        }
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
        for endpoint, listener in self._listeners.items():
            self.front.serve(app, endpoint, listener)
        self._commands.prepare(app)

    def record(
        self, app: App, stores: Stores, account: Account, transcript: Transcript | None = None
    ) -> tuple[Recording, Chooser]:
        """Record the requests of the command or the user, or else those of a transcript."""
        rules = self._file.rules

        def print_write(write: Recorded) -> None:
            # Only a user who records by hand needs to see each write at once.
            if not self._command:
                tables = sorted({change.table for change in write.changes})
                print(f"  recorded {write.request.name()}: {', '.join(tables)}", flush=True)

        recorder = Recorder(app, stores, _quiet_s(rules, app), rules.timeout_s, print_write)
        self.front.recorder = recorder
        listeners = self._listen(app)
        for endpoint, sockets in listeners.items():
            for listener in sockets:
                self.front.serve(app, endpoint, listener)
        fronts = {endpoint: self.addresses[endpoint] for endpoint in listeners}
        exit_code: int | None = 0
        if transcript:
            transcript.play(fronts)
        else:
            exit_code = self._run(app, fronts) if self._command else self._wait(fronts)
        recording = recorder.finish()
        self.front.hang_up()

        print(
            f"recorded {count(recording.seen, 'request')}, of which {len(recording.writes)} wrote", flush=True
        )
        if problem := diagnosis.problem_of(recording, exit_code):
            account.leave_out(RECORDINGS, "the recording", problem)
            evidence = diagnosis.evidence_of(recording, app)
            print(problem, *evidence, sep="\n  ", flush=True)
            if recording.writes:
                print("The requests so far can be explored, but the result cannot be a pass.", flush=True)
        _expect_both_instances(self._file, app)
        names = [entry.names for entry in transcript.entries] if transcript else []
        return recording, Chooser(recording, rules, account, names)

    def cases(self, recording: Recording, chooser: Chooser, account: Account) -> list[Case]:
        cases = chooser.cases(
            self._names, partial(self._production.extend, RecordedHistory(recording, chooser))
        )
        for entry in account:
            # Print the requests that were left out for harmless reasons. The final summary lists the real gaps.
            if entry.unit == REQUESTS and not entry.is_gap:
                times = f" ({entry.size} times)" if entry.size > 1 else ""
                print(f"  {entry.case}{times}: {entry.reason}")
        return cases

    def _listen(self, app: App) -> dict[str, list[socket.socket]]:
        """Return the recorder's sockets by endpoint. With a Compose file, it also takes the published ports."""
        served = {role for name, role in app.roles.items() if app.node(name).address}
        listeners = {
            endpoint: [listener]
            for endpoint, listener in self._listeners.items()
            if role_and_port(endpoint)[0] in served
        }
        if not listeners:
            raise PlanError(
                f"{self._file.path}: {', '.join(self._listeners)} has no port; set `entry` to a service that has a port"
            )
        for endpoint, address in compose.published(self._file, app).items():
            listeners[endpoint] += compose.hand_over(app, address.port)
            self.addresses[endpoint] = address
        return listeners

    def _run(self, app: App, fronts: Mapping[str, Address]) -> int | None:
        env = self._commands.variables(app, fronts)
        env["FILES"] = str(self._commands.directory(app))
        if self._is_script:
            arguments = ["bash", "-ec", *self._command]
        else:
            arguments = [variables.expand(argument, env) for argument in self._command]
        print(f"recording what the command sends to $URL, which is {env['URL']}", flush=True)
        code = self._commands.record(app, arguments, env, fronts)
        print(flush=True)  # the command has our terminal, and may not have ended its last line
        return code

    def _wait(self, fronts: Mapping[str, Address]) -> int:
        entry, *others = fronts
        further_urls = "".join(f" ({name} is at http://{fronts[name]})" for name in others)
        print(
            f"Open http://{fronts[entry]}{further_urls} and use the application. Press Enter here when you are done.",
            flush=True,
        )
        if not sys.stdin or not sys.stdin.readline():
            raise PlanError(
                "--record needs a terminal, because you end the recording with Enter; without a terminal,"
                " record a command with `-- COMMAND`"
            )
        return 0
