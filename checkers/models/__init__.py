"""The sequential models of objects, indexed by their names on the command line. Each kind of object has a file."""

from __future__ import annotations

from crosswind.checkers.linear.operations import Model
from crosswind.checkers.models.append import APPEND
from crosswind.checkers.models.counter import COUNTER, FETCH_ADD
from crosswind.checkers.models.kv import KV
from crosswind.checkers.models.mutex import FENCED_MUTEX, MUTEX, REENTRANT_MUTEX, SEMAPHORE
from crosswind.checkers.models.queue import QUEUE
from crosswind.checkers.models.register import CAS_REGISTER, REGISTER
from crosswind.checkers.models.sets import SET
from crosswind.checkers.models.stack import STACK

LINEAR_MODELS: dict[str, Model] = {
    model.name: model
    for model in (
        REGISTER,
        CAS_REGISTER,
        KV,
        APPEND,
        COUNTER,
        FETCH_ADD,
        SET,
        QUEUE,
        STACK,
        MUTEX,
        REENTRANT_MUTEX,
        FENCED_MUTEX,
        SEMAPHORE,
    )
}
