"""The error that a job's author has to fix."""

from collections.abc import Callable

# Takes a line for the job's summary, about something that is legal but probably not intended.
Warn = Callable[[str], None]


def ignore_warning(warning: str) -> None:
    """Drop a warning, for a caller that has no summary."""


class JobError(Exception):
    """The program or the input of a job is wrong.

    location:  where in the input, such as "books/a.txt, line 7"
    record:    the line or the key at which the program raised an exception
    traceback: the program's own frames
    """

    def __init__(self, message: str, *, location: str = "", record: str = "", traceback: str = "") -> None:
        super().__init__(message)
        self.location = location
        self.record = record
        self.traceback = traceback
