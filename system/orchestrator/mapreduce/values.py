"""One call of `reduce` or `combine`: the values that it gets, and the results that it gives."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Iterator
from itertools import chain
from operator import length_hint
from statistics import harmonic_mean
from typing import Any, Literal, NoReturn

from crosswind.system.orchestrator.mapreduce.encoding import SCALAR_TYPES, copied
from crosswind.system.orchestrator.mapreduce.errors import JobError, Warn
from crosswind.system.orchestrator.mapreduce.program import USER_ERRORS, Key, Program, lost_return, shown

_REMEDY = (
    "begin with `values = list(values)` to read them twice, or `values = iter(values)` to read them in pieces"
)


class Values:
    """The values of a key. They need not fit into memory, so they can be read only once.

    A plain iterator would hide a second pass. This one counts the passes, but adds no Python call for each value.
    """

    __slots__ = ("_iterator", "_sources", "has_empty_pass", "passes")

    def __init__(self, iterator: Iterator[Any]) -> None:
        # The empty last source is taken only when a reader asks for more values than there are.
        self._sources: Iterator[Iterable[Any]] = iter((iterator, ()))
        self._iterator = chain.from_iterable(self._sources)
        self.passes = 0
        self.has_empty_pass = False

    def __next__(self) -> Any:
        return next(self._iterator)

    def __iter__(self) -> Iterator[Any]:
        reader = sys._getframe(1)
        # `statistics.harmonic_mean` takes its data for a list unless `iter(data) is data`.
        if self.passes == 0 and reader.f_code is harmonic_mean.__code__:
            return self
        self.passes += 1
        # A loop over islice(values, n) is a correct program, and ends with an empty pass. Nothing that it does to the
        # values tells it from a second reading, so a function that uses islice gets the warning, and not the error.
        is_exhausted = not length_hint(self._sources)
        if is_exhausted and self.passes == 1:
            self.passes = (
                2  # Calls of `next` have read all values. That may be intended, so it is only a warning.
            )
        elif is_exhausted and "islice" not in reader.f_code.co_names:
            return self._empty_pass()
        return self._iterator

    def __copy__(self) -> Values:
        """Return the same object, because a copy would share the values, but not the count of passes."""
        return self

    def __array__(self, dtype: Any = None, copy: bool | None = None) -> Any:
        """Give NumPy the values. It takes an iterator for one object, so `numpy.max(values)` would be `values`."""
        return sys.modules["numpy"].array(list(self), dtype)

    def _empty_pass(self) -> Iterator[Any]:
        # The user's code could catch an exception, so the error is raised only after its call.
        self.has_empty_pass = True
        yield from ()


class Caller:
    """Calls `reduce` or `combine` of a program. Each method raises JobError."""

    def __init__(self, program: Program, name: Literal["reduce", "combine"], warn: Warn) -> None:
        function = program.reduce if name == "reduce" else program.combine
        assert function is not None
        self._function = function
        self._program = program
        self._name = name
        self._warn = warn

    def results(self, key: Key, iterator: Iterator[Any]) -> Iterable[Any]:
        """Return the one value or the many values that the function gives for a key."""
        values = Values(iterator)
        try:
            result = self._function(key, values)
        except USER_ERRORS as error:
            self._fail(key, values, self._program.error_in(self._name, error))
        if values.passes > 1:
            self._check_passes(key, values)

        if type(result) in SCALAR_TYPES:
            return (result,)
        results = self._yielded(key, values, result) if isinstance(result, Iterator) else (result,)
        # The results of `combine` are kept, while the program may go on changing them.
        return map(copied, results) if self._name == "combine" else results

    def _yielded(self, key: Key, values: Values, results: Any) -> Iterator[Any]:
        try:
            returned = yield from results
        except USER_ERRORS as error:
            self._fail(key, values, self._program.error_in(self._name, error))
        if returned is not None:
            self._fail(key, values, lost_return(self._name, returned))
        self._check_passes(key, values)

    def _fail(self, key: Key, values: Values, failure: JobError) -> NoReturn:
        self._check_passes(key, values)  # An empty pass is the likely cause, as of a division by zero.
        if "'Values'" in str(failure):  # Python names our class, as for len(values) or values[0].
            failure.args = (f"{failure}; values is an iterator, so begin with `values = list(values)`",)
        failure.record = shown(key)
        raise failure from None

    def _check_passes(self, key: Key, values: Values) -> None:
        problem = f"{self._name} made a second pass over values"
        if values.has_empty_pass:
            raise JobError(f"{problem}, which can be read only once; {_REMEDY}", record=shown(key))
        if values.passes > 1:
            self._warn(f"{problem}, which went on where the first had stopped; {_REMEDY}")
