"""Classifies the services of a Compose file as stores, servers, workers, or jobs that run once."""

from __future__ import annotations

import copy
import json
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path, PurePosixPath
from typing import Any

from crosswind.clusters.container import compose_copy, compose_stores, private_copies
from crosswind.clusters.container.compose_guard import ways_out
from crosswind.clusters.container.compose_settings import Settings, image_of
from crosswind.clusters.container.compose_stores import SIGNS
from crosswind.clusters.container.compose_stores import Login as Login  # noqa: PLC0414
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.facts import Facts
from crosswind.system.description import Description
from crosswind.system.servers import rabbitmq_census

KINDS = (*SIGNS, "server", "worker", "once")
# The usual ports of SSH, mail, TLS, gRPC and debuggers.
NOT_HTTP = frozenset({22, 25, 443, 1025, 2345, 2525, 5005, 5678, 8443, 9229, 9230, 35729, 50051})
_OF_A_LOGIN = {"port": int, "user": str, "password": str, "database": str}
_JOB = re.compile(
    r"(.*[-_.])?(migrat(e|ions?|or)|seed(er)?|init|setup|bootstrap|createbuckets?|flyway)([-_.].*)?"
)
_JOB_COMMAND = re.compile(
    r"[ :/](migrate|db:prepare|db:setup|seed|loaddata|collectstatic|upgrade head)\b(?![-_](and|then)[-_])"
)
_WORKER = re.compile(
    r"^\S*worker|(?<!-)\bworker\b|sidekiq|celery(?!.*flower)|consumer|scheduler|queue:work|\bcron|\bbeat\b"
)
_DATA = re.compile(r"/var/lib/|/bitnami|.*/(pg)?data(/|$)")


@dataclass(frozen=True)
class Service:
    """One service of a Compose file.

    kind:      one of KINDS, or "" if the file does not show the kind
    ports:     the ports on which it listens when it is ready; None if they must be found from its sockets
    is_store:  whether it is a data store, even one that Crosswind cannot read. Such a store has no `login`
    gap:       for such a store, the gap that a call to it causes
    published: {port in the container: port on this machine}
    copies:    the files and folders that `private_copies.fill` copies into its container
    unknown_image: if its image may be a store that Crosswind does not know, the gap that a call to it causes
    """

    name: str
    kind: str
    count: int = 1
    ports: tuple[int, ...] | None = None
    published: Mapping[int, int] = field(default_factory=dict)
    login: Login | None = None
    copies: Sequence[private_copies.Copy] = ()
    is_store: bool = False
    gap: str = ""
    unknown_image: str = ""

    @property
    def once(self) -> bool:
        """Tell whether the service is a job that runs to completion at startup. Such a job is not a node."""
        return self.kind == "once"

    def __str__(self) -> str:
        if self.login and self.kind != "rabbitmq":
            user = f" as {self.login.user}" if self.login.user else ""
            said = f"{self.kind} on port {self.login.port}{user}, {'with a' if self.login.password else 'no'} password"
        else:
            said = {"once": "runs once", "": "server or worker, as its sockets will show"}.get(
                self.kind, self.kind
            )
        parts = [said, *(f"publishes {port}" for port in self.published.values())]
        return ", ".join(
            [
                *parts,
                *(
                    f"a private copy of {it.source.name} at {it.target}"
                    for it in self.copies
                    if it.content is None
                ),
            ]
        )


@dataclass(frozen=True)
class Stack:
    """A Compose file that is safe to copy.

    file:     the output of `docker compose config`, with the user's data replaced by new volumes
    gaps:     messages that say where the services keep state that Crosswind neither reads nor resets
    notes:    messages that describe unexpected differences between the copy and the original
    settings: {name: value} of the file's settings, including all secrets
    certificate: the key and the certificate of the stubs, if they serve HTTPS
    """

    file: Facts = field(repr=False)
    services: Mapping[str, Service]
    gaps: Sequence[str] = ()
    notes: Sequence[str] = ()
    settings: Mapping[str, str] = field(default_factory=dict, repr=False)
    refusals: Sequence[str] = ()
    certificate: str = field(default="", repr=False)

    @property
    def unknown_images(self) -> list[Service]:
        """The services that may be stores, and that another service may call."""
        programs = [service for service in self.services.values() if not (service.is_store or service.once)]
        return [service for service in programs if service.unknown_image] if len(programs) > 1 else []

    def lines(self) -> list[str]:
        """Return a line for each service, note and gap, so that the user can check what Crosswind has found."""
        width = max(map(len, self.services))
        found = [f"{name:{width}}  {service}" for name, service in self.services.items()]
        if names := ", ".join(service.name for service in self.unknown_images):
            found.append(f"unknown images, each a gap once another service calls it: {names}")
        return [
            *found,
            *self.notes,
            *(f"gap: {gap}" for gap in self.gaps),
            *(f"refused: {it}" for it in self.refusals),
        ]


def read_stack(system: Any, *, is_dry: bool = False) -> Stack:
    """Read a system's Compose file. Raises ClusterError if running a copy could change the user's resources."""
    system = Description.of(system)
    return stack_of(
        compose_copy.read(system, with_contents=True), system.services, system.may_reach, is_dry=is_dry
    )


def stack_of(
    users: Facts,
    corrections: object = None,
    may_reach: object = (),
    images: Callable[[Facts], Facts] = image_of,
    *,
    is_dry: bool = False,
) -> Stack:
    """Build a Stack from the output of `docker compose config`. Raises ClusterError.

    is_dry: whether it is only to be shown. Then it has `refusals`, in place of an error for the first
    """
    if not isinstance(may_reach, list | tuple) or not all(isinstance(host, str) for host in may_reach):
        raise ClusterError('may_reach must be a list of hosts, such as ["mail.example.com"]')
    if not users.get("services"):
        raise ClusterError("the Compose file has no services; if they are in profiles, set COMPOSE_PROFILES")
    said = _corrections(corrections or {}, users)
    of_builds = {it["image"]: it for it in users["services"].values() if "build" in it and "image" in it}
    settings = [
        Settings(name, users, images(it if "build" in it else of_builds.get(it.get("image"), it)))
        for name, it in users["services"].items()
    ]
    services = {}
    gaps = []
    data = set()
    for it in settings:
        service = _service(it, said.get(it.name, {}))
        is_shared = service.login and (service.count > 1 or compose_stores.is_replica(it))
        other = service.kind if is_shared else compose_stores.other_store(it) if not service.once else None
        if other and (is_shared or not service.login):
            gaps.append(f"{it.name} ({other}) is a store that Crosswind can neither read nor reset")
            service = replace(service, kind="server", login=None, gap=gaps[-1])
        if other or service.login:
            service = replace(service, is_store=True)
            data |= set(_data_folders(it))
        elif not service.once and "kind" not in said.get(it.name, {}) and compose_stores.is_unknown_image(it):
            service = replace(service, unknown_image=_unknown_image(it))
        gaps += _hook_gaps(it)
        services[it.name] = service
    file = copy.deepcopy(users)
    for it in settings:
        if services[it.name].kind == "rabbitmq":
            own = file["services"][it.name].setdefault("environment", {})
            own |= rabbitmq_census.variables("0.0.0.0", it.get(rabbitmq_census.ARGUMENTS))
    notes = [f"{folder} holds a store's data, and is empty in the copy" for folder in sorted(data)]
    notes += _own_volumes(file)
    notes += [
        f"{setting.name} has `pre_stop`, which the copy does not run"
        for setting in settings
        if setting.said.get("pre_stop")
    ]
    copies = private_copies.replace_mounts(file, data)
    for name, given in private_copies.replace_contents(file).items():
        copies[name] += given
    refusals = list(ways_out(file))
    if refusals and not is_dry:
        raise ClusterError(refusals[0])
    secrets = {
        f"{setting.name}.{key}": value for setting in settings for key, value in setting.of_file.items()
    }
    secrets |= {f"{name}.login_password": it.login.password for name, it in services.items() if it.login}
    services = {name: replace(it, copies=copies[name]) for name, it in services.items()}
    return Stack(file, services, list(dict.fromkeys(gaps)), notes, secrets, refusals)


def _unknown_image(service: Settings) -> str:
    """Return the gap of a service whose image may be a store, with the setting that closes it."""
    key = json.dumps(service.name) if "." in service.name else service.name
    return (
        f"Crosswind does not know the image {service.said.get('image')}, so it may be a store that is neither"
        f' read nor reset; if it is none, write `services.{key} = "server"` in an app.toml, or else give its'
        f" kind there, if it is one of: {', '.join(SIGNS)}"
    )


def _hook_gaps(service: Settings) -> list[str]:
    """Return a gap for each hook of a start. Compose runs hooks itself, but the engine starts the copy's containers."""
    return [
        f"{service.name} has `{hook}`, which the copy does not run; move its commands to `prepare`,"
        f" and write `{hook}: !reset []` in a second Compose file"
        for hook in ("pre_start", "post_start")
        if service.said.get(hook)
    ]


def _service(it: Settings, corrected: Mapping[str, Any]) -> Service:
    published = {
        port["target"]: int(str(port["published"]).partition("-")[0])
        for port in sorted(it.said.get("ports", ()), key=lambda port: port["target"] in NOT_HTTP)
        if port.get("protocol", "tcp") == "tcp" and str(port.get("published", 0)) not in ("", "0")
    }
    kind = _kind(it)
    # A job often has a store's image for the sake of its client.
    if kind != "once" or not (it.said.get("command") or it.said.get("entrypoint")):
        kind = compose_stores.protocol_of(it) or compose_stores.likely_protocol(it) or kind
    kind = corrected.get("kind", kind)
    service = Service(it.name, kind, compose_copy.count(it.said), published=published)
    of_login = {key: value for key, value in corrected.items() if key != "kind"}
    if kind in SIGNS:
        login = replace(compose_stores.login_of(it, kind), **of_login)
        return replace(service, login=login, ports=(login.port,))
    if of_login.keys() - {"port"}:
        raise ClusterError(
            f"services.{it.name} has credentials, but only data stores use them;"
            f" give it a kind, one of: {', '.join(SIGNS)}"
        )
    # A published port need not be open: development files publish one for a debugger.
    return replace(service, ports=(of_login["port"],) if of_login else () if kind == "worker" else None)


def _kind(it: Settings) -> str:
    """Guess the kind of a service that is not a store: "once", "server", "worker", or "" if the file does not tell."""
    waits = [other.get("depends_on", {}).get(it.name, {}) for other in it.users["services"].values()]
    if any(how.get("condition") == "service_completed_successfully" for how in waits):
        return "once"
    if it.programs and set(it.programs) <= {"chown", "chmod", "mkdir", "cp", "echo", "true"}:
        return "once"
    # In `migrate && serve`, the last command tells.
    last = " ".join(it.commands[-1]) if it.commands else ""
    if it.said.get("ports") or it.said.get("expose") or compose_stores.other_store(it):
        return "server"
    is_called = f"//{it.name}:" in str(it.users["services"])
    if _WORKER.search(f"{it.name} {last}") and not is_called:
        return "worker"
    is_job = _JOB.fullmatch(it.name) or _JOB_COMMAND.search(f" {last}")
    ends = it.said.get("restart") not in ("always", "unless-stopped") and not re.match("sleep|tail", last)
    return "once" if is_job and ends else ""


def _corrections(said: object, users: Facts) -> dict[str, Mapping[str, Any]]:
    if not isinstance(said, Mapping):
        raise ClusterError('services must map service names to kinds, such as {"jobs": "worker"}')
    found = {name: it if isinstance(it, Mapping) else {"kind": it} for name, it in said.items()}
    for name, corrected in found.items():
        if name not in users["services"]:
            raise ClusterError(
                f"services has {name!r}, but the Compose file has only {', '.join(users['services'])}"
            )
        for key, value in corrected.items():
            if key == "kind" and value not in KINDS:
                raise ClusterError(f"services.{name} is {value!r}; expected one of {', '.join(KINDS)}")
            if key != "kind" and key not in _OF_A_LOGIN:
                raise ClusterError(f"services.{name} has {key!r}; expected kind, {', '.join(_OF_A_LOGIN)}")
            if key != "kind" and type(value) is not _OF_A_LOGIN[key]:
                raise ClusterError(
                    f"services.{name}.{key} must be a {'number' if key == 'port' else 'string'}"
                )
    return found


def _data_folders(store: Settings) -> Iterator[Path]:
    """Yield the local folders in which a store keeps its data. The user's own server may be writing to them."""
    words = [word for command in store.commands for word in command]
    for mount in store.said.get("volumes", ()):
        target = mount["target"]
        source = Path(mount.get("source", ""))
        is_data = _DATA.match(target) or PurePosixPath(store.get("PGDATA")).is_relative_to(target)
        has_settings = any(word.startswith(target) and word.endswith(".conf") for word in words)
        if (
            mount["type"] == "bind"
            and is_data
            and not (mount.get("read_only") or has_settings or source.is_file())
        ):
            yield source.resolve()


def _own_volumes(file: Facts) -> Iterator[str]:
    """Replace the user's existing volumes by empty ones. Yield a note for each, and for each external network."""
    mounts = [mount for service in file["services"].values() for mount in service.get("volumes", ())]
    written = {
        mount.get("source") for mount in mounts if mount["type"] == "volume" and not mount.get("read_only")
    }
    for name, volume in file.get("volumes", {}).items():
        device = volume.get("driver_opts", {}).get("device", "tmpfs")
        if name in written and (volume.get("external") or device != "tmpfs"):
            volume.clear()
            yield f"the volume {name} is yours, so the copy has an empty one in its place"
    for name, network in file.get("networks", {}).items():
        if network.get("external"):
            yield f"the network {name} is external, so the copy has a new one, without your other containers"
