"""Explores one program, with the names that release 48d5406 has too. Arguments: its name, and bug, twin or wait."""

from __future__ import annotations

import contextlib
import functools
import inspect
import itertools
import sys
import time
from collections.abc import Callable, Sequence
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from types import SimpleNamespace
from typing import Any, NamedTuple

import psycopg
import redis

import crosswind
from benchmarks.first_failure.services import ERRORS, Service
from crosswind.harness.scripted import App

HERE = Path(__file__).resolve().parent
EXAMPLES = HERE.parents[1] / "examples"
WITHIN_S = 3.0
TABLES = """
CREATE TABLE IF NOT EXISTS charges (order_id text, idempotency_key text UNIQUE);
CREATE TABLE IF NOT EXISTS items (id text PRIMARY KEY, done boolean DEFAULT false);
CREATE TABLE IF NOT EXISTS debits (id text PRIMARY KEY);
CREATE TABLE IF NOT EXISTS credits (id text PRIMARY KEY)"""


class Database(crosswind.Postgres):
    def prepare(self, nodes: Sequence[crosswind.Node]) -> None:
        with psycopg.connect(f"postgresql://postgres@{nodes[0].address['sql']}") as db:
            db.execute(TABLES)


def roles_of(name: str, fixed: bool) -> dict[str, Any]:
    """Return the roles of a program. `counter` and `transfer` run in the test's own process."""
    roles: dict[str, Any] = {}
    if name in ("payments", "transfer", "cache", "outbox"):
        roles["db"] = Database()
    if name not in ("payments", "transfer"):
        roles["redis"] = crosswind.Redis()
    # Crosswind replaces the placeholders {db} and {redis} by the addresses of these roles.
    servers = ["{" + role + "}" if role in roles else "none" for role in ("db", "redis")]
    command = ["{python}", HERE / "services.py", name, fixed, *servers]
    if name in ("queue", "outbox"):
        roles["worker"] = crosswind.Program(command, ready="polling")
    elif name in ("lock", "cache"):
        roles["api"] = crosswind.Program([*command, "{listen.host}"], port=8000)
    elif name == "shop":
        env = {"DB": "{redis}", "IDEMPOTENT": "yes" if fixed else "no"}
        command = ["{python}", EXAMPLES / "shop/shop.py", "{listen.host}"]
        roles["api"] = crosswind.Program(command, port=8000, env=env)
    elif name == "payments":
        env = {"HOST": "{listen.host}", "DATABASE": "postgresql://postgres@{db}", "IDEMPOTENT": str(fixed)}
        roles["api"] = crosswind.Program(["{python}", EXAMPLES / "payments/payments.py"], port=8000, env=env)
    return roles


def post(app: App, key: str) -> bool:
    address = app.address("api")
    try:
        with contextlib.closing(HTTPConnection(address.host, address.port, timeout=0.5)) as http:
            http.request("POST", f"/pay/{key}")
            return http.getresponse().status < 300
    except (OSError, HTTPException):
        return False


def succeeds(work: Callable[[], object]) -> bool:
    with contextlib.suppress(*ERRORS):
        work()
        return True
    return False


@functools.lru_cache(1)
def service(app: App, fixed: bool) -> Service:
    db_address = str(app.address("db")) if "db" in app.roles else "none"
    redis_address = str(app.address("redis")) if "redis" in app.roles else "none"
    return Service(db_address, redis_address, fixed=fixed)


def run(name: str, fixed: bool, app: App, key: str) -> None:
    """Give a program one piece of work, and check the result. Preparations and checks bypass the faults."""

    def store() -> Any:
        return redis.Redis(app.address("redis", direct=True).host, decode_responses=True)

    def sql(statement: str) -> int:
        with psycopg.connect(f"postgresql://postgres@{app.address('db', direct=True)}") as db:
            return db.execute(statement, [key]).rowcount

    if name in ("cache", "outbox"):
        store().set(key, "stale")
        sql("INSERT INTO items VALUES (%s)")

    # The outbox needs no request: its worker finds the new row.
    if name == "queue":
        store().rpush("jobs", key)
    elif name in ("counter", "transfer"):
        work = getattr(service(app, fixed), name)
        app.eventually(lambda: succeeds(lambda: work(key)), WITHIN_S)
    elif name != "outbox":
        app.eventually(lambda: post(app, key), 10 if name == "payments" else WITHIN_S)

    checks: dict[str, Callable[[], bool]] = {
        "counter": lambda: store().hget(key, "ann") == "1",
        "shop": lambda: store().hvals("charges").count(key) == 1,
        "cache": lambda: store().get(key) is None,
        "transfer": lambda: sql("SELECT FROM debits JOIN credits USING (id) WHERE id = %s") == 1,
        "payments": lambda: sql("SELECT FROM charges WHERE order_id = %s") == 1,
    }
    if name not in checks:
        app.eventually(lambda: store().get(key) == "done", WITHIN_S)
        return
    # A server that a fault has killed may still be starting, so `eventually` repeats the check after an error. It would
    # also repeat a check that returns False. To prevent that, the result is wrapped in a list, which is always true.
    [holds] = app.eventually(lambda: [checks[name]()], WITHIN_S)
    assert holds, f"the result of {name} is wrong"


class ScenarioRun(NamedTuple):
    app: App
    began_s: float
    ended_s: float


def print_waits(runs: Sequence[ScenarioRun]) -> None:
    """Print the time from the last run on each cluster to the first trial on the next."""
    runs_by_cluster = [list(group) for _, group in itertools.groupby(runs, lambda run: run.app)]
    for old_runs, new_runs in itertools.pairwise(runs_by_cluster):
        if len(new_runs) > 1:  # a first run without a fault, and then the trial
            print(f"waited {new_runs[1].began_s - old_runs[-1].ended_s:.3f}")


def main(name: str, mode: str) -> None:
    """Explore one program: its correct version in the mode "twin", and otherwise the one with the bug.

    The mode "wait" also prints how long the exploration has waited for each new cluster.
    """
    fixed = mode == "twin"
    runs: list[ScenarioRun] = []

    def scenario(app: App, key: str) -> None:
        began_s = time.monotonic()
        try:
            run(name, fixed, app, key)
        finally:
            runs.append(ScenarioRun(app, began_s, time.monotonic()))

    options: dict[str, Any] = {"faults": "all"} if fixed else {}
    # This file also runs under older releases, which have no `jobs`.
    if fixed and "jobs" in inspect.signature(crosswind.explore).parameters:
        options["jobs"] = "auto"
    system: Any = SimpleNamespace(roles=roles_of(name, fixed))
    try:
        crosswind.explore(system, scenario, **options)
    finally:
        if mode == "wait":
            print_waits(runs)


if __name__ == "__main__":
    main(*sys.argv[1:])
