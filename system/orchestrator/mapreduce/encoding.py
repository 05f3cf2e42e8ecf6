"""The bytes of a record in the shuffle. A value arrives with the type that it had, or is refused.

Records are pickled, but only with the types that are listed here, so loading one calls none of the user's code.
A record whose values are all scalars is marshalled instead, which is faster. `marshal` is no use for other records,
because it silently turns any object with a buffer into bytes.
"""

from __future__ import annotations

import io
import marshal
import pickle
import sys
from collections.abc import Iterator
from copy import deepcopy
from itertools import chain
from operator import itemgetter
from typing import Any

from crosswind.system.orchestrator.mapreduce.errors import JobError
from crosswind.system.orchestrator.mapreduce.program import Key, shown, type_name

Record = tuple[Key, list[Any]]

SCALAR_TYPES = frozenset({type(None), bool, int, float, complex, str, bytes})


def encode(record: Record) -> bytes:
    """Return the bytes of a record. Raises JobError if one of its values would not arrive as it is."""
    key, values = record
    if SCALAR_TYPES.issuperset(map(type, values)):
        return marshal.dumps(record)
    file = io.BytesIO()
    try:
        _Pickler(file, protocol=4).dump(record)
    except (pickle.PicklingError, RecursionError) as error:
        raise JobError(f"a value cannot be stored: {error}", record=shown(key)) from None
    return file.getvalue()


def encode_all(records: list[Record]) -> Iterator[bytes]:
    """Encode each record. One check of all values is much faster than one for each record."""
    values = chain.from_iterable(map(itemgetter(1), records))
    if SCALAR_TYPES.issuperset(map(type, values)):
        return map(marshal.dumps, records)
    return map(encode, records)


def decode(data: bytes) -> Any:
    if data.startswith(pickle.PROTO):
        return _Unpickler(io.BytesIO(data)).load()
    return marshal.loads(data)


def decode_all(encoded: list[bytes]) -> Iterator[Record]:
    has_pickles = pickle.PROTO[0] in map(itemgetter(0), encoded)
    return map(decode if has_pickles else marshal.loads, encoded)


def copied(value: Any) -> Any:
    """Return a value that later changes of the original do not reach. This is much faster than `copy.deepcopy`."""
    kind = type(value)
    if kind in SCALAR_TYPES:
        return value
    if kind is tuple or kind is list:
        is_flat = SCALAR_TYPES.issuperset(map(type, value))
        return value[:] if is_flat else kind(map(copied, value))
    if kind is dict:
        return {key: copied(item) for key, item in value.items()}
    if kind is set or kind is bytearray or (is_numpy(value) and not value.dtype.hasobject):
        return (
            value if isinstance(value, str | bytes) else value.copy()
        )  # NumPy's copy drops a text's last NULs.
    if kind is frozenset:
        return value
    # `encode` would refuse this value, but `combine` may read it first and turn it into another.
    try:
        return deepcopy(value)
    except Exception:
        raise JobError(f"a value cannot be stored: {_wrong_type(value)}") from None


def _wrong_type(value: object) -> str:
    return (
        f"it has the type {type_name(value)}; values may consist of None, bool, int, float, str, bytes, tuple,"
        " list, set, dict, and NumPy's numbers and arrays, but not of their subclasses"
    )


def is_numpy(value: object) -> bool:
    """Return whether a value is a number or an array of NumPy. A subclass, such as a masked array, is neither."""
    numpy = sys.modules.get("numpy")  # Only a program that has imported NumPy can have such a value.
    if numpy is None:
        return False
    if isinstance(value, numpy.generic):
        return type(value) is value.dtype.type
    return type(value) is numpy.ndarray


def _numpy_fields(value: Any) -> tuple[object, ...]:
    import numpy

    array = numpy.asarray(value)
    if array.dtype.hasobject:
        raise pickle.PicklingError(
            f"it is a numpy.ndarray of the dtype {array.dtype}; convert it with tolist()"
        )
    if isinstance(value, str | bytes) and len(array.item()) != len(value):
        raise pickle.PicklingError(f"it is a {type_name(value)} that ends with NUL; use a str or bytes")
    is_scalar = array is not value
    return numpy.lib.format.dtype_to_descr(array.dtype), array.shape, array.tobytes(), is_scalar


def _numpy_value(description: Any, shape: tuple[int, ...], data: bytes, is_scalar: bool) -> object:
    import numpy

    dtype = numpy.lib.format.descr_to_dtype(description)
    array = numpy.ndarray(shape, dtype, data).copy()
    return array[()] if is_scalar else array


# All that a record may call while it is loaded. Stored shuffles have these names.
_CONSTRUCTORS = {"complex": complex, "bytearray": bytearray, "_numpy_value": _numpy_value}


class _Pickler(pickle.Pickler):
    def reducer_override(self, value: Any) -> Any:
        """Say how to store a value. Pickle asks for all but the exact types that it has instructions for."""
        if is_numpy(value):
            return _numpy_value, _numpy_fields(value)
        if type(value) is complex or any(value is constructor for constructor in _CONSTRUCTORS.values()):
            return NotImplemented
        raise pickle.PicklingError(_wrong_type(value))


class _Unpickler(pickle.Unpickler):
    def find_class(self, module: str, name: str) -> Any:
        if name not in _CONSTRUCTORS:
            raise JobError(
                f"the output of a map task names {module}.{name}, so it was changed; run the job again"
            )
        return _CONSTRUCTORS[name]
