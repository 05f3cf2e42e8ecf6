"""The client library of the generated programs. It logs all that it sees, so an outcome tells where a fault hit."""

import contextlib
from collections import namedtuple

# waits: whether the caller repeats the request until its answer is true
Request = namedtuple("Request", "verb cell value waits", defaults=("", 0, False))


class Broken(Exception):
    """A request has failed."""


class Reset(Broken):
    """The connection was reset."""


class Closed(Broken):
    """The connection has ended cleanly."""


class Timeout(Broken):
    """No reply has come."""


class Refused(Broken):
    """The server has answered with an error. The connection goes on."""


ERRORS = {"reset": Reset, "closed": Closed, "timeout": Timeout, "refused": Refused}


def functions(source):
    """Return the functions that a program's source defines, by name."""
    names = {it.__name__: it for it in (Broken, *ERRORS.values())}
    defined = {}
    exec(source, names, defined)
    return defined


def outcome(kept, logs, cells, keeps):
    """Spell one run: the process's memory before it, {function: its log}, the data and the memory after it."""
    data = " ".join(f"{cell}={value}" for cell, value in sorted(cells.items()) if value)
    parts = [f"{name}: {log or 'no report'}" for name, log in logs.items()]
    return " | ".join(
        [
            *([f"kept {kept}"] if kept else []),
            *parts,
            data or "no data",
            *([f"keeps {keeps}"] if keeps else []),
        ]
    )


class Client:
    """One connection, which is opened again after it broke. A cell holds a number, and 0 stands for nothing.

    wire: answers a Request with a number or a key of ERRORS. greets: whether a new connection has a handshake
    """

    def __init__(self, wire, *, greets, is_open=False):
        self._wire = wire
        self._greets = greets
        self.is_open = is_open
        self._log = []

    def run(self, function):
        """Call a function of the program, and return what it saw."""
        self._log = []
        with contextlib.suppress(Broken):
            function(self)
        return ", ".join(self._log) or "nothing"

    def open(self):
        if not self.is_open:
            self._wire.connect()
            self.is_open = True
            if self._greets:
                self.ask("hello", quiet=True)

    def close(self):
        self._wire.close()
        self.is_open = False

    def ask(self, verb, cell="", value=0, *, waits=False, quiet=False):
        """Return the answer to a request. quiet: log only an error"""
        self.open()
        answer = self._wire.send(Request(verb, cell, value, waits))
        if answer in ERRORS or not quiet:
            self._log.append(" ".join(str(it) for it in (verb, cell, value) if it) + f" -> {answer}")
        if answer in ERRORS:
            if answer != "refused":
                self.close()
            raise ERRORS[answer]
        return answer

    def get(self, cell):
        return self.ask("get", cell)

    def set(self, cell, value):
        return self.ask("set", cell, value)

    def add(self, cell, value):
        return self.ask("add", cell, value)

    def swap(self, cell, value):
        """Set a cell of Redis, and return its old value."""
        return self.ask("swap", cell, value)

    def claim(self, cell, value):
        """Set a cell if it is empty, and return whether it was."""
        return self.ask("claim", cell, value)

    def clear(self, cell):
        """Empty a cell, and return whether it had a value."""
        return self.ask("clear", cell)

    def get_for_update(self, cell):
        return self.ask("get_for_update", cell)

    def insert_unless_exists(self):
        return self.ask("insert", "rows")

    def submit(self):
        """Give the worker its job."""
        self.ask("submit")

    def cancel(self):
        """Take the job back, and return whether it was still queued."""
        return self.ask("cancel")

    def wait_for_outsider(self):
        """Poll the flag through all errors, until a process outside the program has set it."""
        self.ask("wait", quiet=True)

    def await_flag(self):
        while not self.ask("get", "flag", waits=True, quiet=True):
            self._wire.pause()

    def acquire(self, tries=None):
        """Try to claim the cell `lock`, by default without end. Return whether that worked."""
        while not self.ask("claim", "lock", 1, waits=tries is None, quiet=True):
            if tries is not None and not (tries := tries - 1):
                self._log.append("no lock")
                return False
            self._wire.pause()
        return True

    @contextlib.contextmanager
    def transaction(self):
        self.ask("begin")
        try:
            yield
        except Broken:
            if self.is_open:
                self.ask("rollback")
            raise
        self.ask("commit")

    def reconnect_if_dead(self):
        """Look at the idle connection, as pools do."""
        if self.is_open and self._wire.send(Request("look")):
            self._log.append("found dead")
            self.close()

    def keep(self, value):
        """Write the memory of the process, which all functions share."""
        self._wire.send(Request("keep", value=value))

    def kept(self):
        return self._wire.send(Request("kept"))
