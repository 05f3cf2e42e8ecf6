"""Gives a stopped container more variables and files. The engine sets variables only when it creates a container."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from crosswind.clusters.container.private_copies import Copy, fill

if TYPE_CHECKING:
    from docker import APIClient

# Returns the variables to add. It takes a node's variables, and the path at which the node sees the added folder.
Preload = Callable[[Mapping[str, str], str], dict[str, str]]
_TARGET = "/crosswind-hooks"


def recreate(api: APIClient, container: str, copies: Sequence[Copy], folder: Path, preload: Preload) -> None:
    """Replace a container by one with the same settings and named volumes, which also has a copy of `folder`."""
    facts = api.inspect_container(container)
    config = facts["Config"]
    env = dict(it.split("=", 1) for it in config["Env"] or () if "=" in it)
    config |= {
        "Env": [f"{name}={value}" for name, value in (env | preload(env, _TARGET)).items()],
        "Volumes": {**(config["Volumes"] or {}), _TARGET: {}},  # the rest may be read-only
        "HostConfig": facts["HostConfig"],
        # These belong to the container whose network it shares.
        **dict.fromkeys(("Hostname", "Domainname", "ExposedPorts")),
    }
    api.remove_container(container, v=True, force=True)
    api.create_container_from_config(config, container)  # type: ignore[no-untyped-call]
    fill(
        api,
        container,
        [
            *(copy for copy in copies if copy.content is not None or copy.source.is_file()),
            Copy(folder, _TARGET, at_target=True),
        ],
    )
