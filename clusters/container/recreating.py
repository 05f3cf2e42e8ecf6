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
    """Replace a container by one with the same settings and named volumes, which also has a copy of `folder`.

    copies:  the private copies that the old container was filled with
    preload: returns the variables to add, given the container's variables and the path of `folder` in it
    """
    inspection = api.inspect_container(container)
    config = inspection["Config"]
    env = dict(assignment.split("=", 1) for assignment in config["Env"] or () if "=" in assignment)
    env |= preload(env, _TARGET)
    config["Env"] = [f"{name}={value}" for name, value in env.items()]
    # The folder gets a volume, since the rest of the container may be read-only.
    config["Volumes"] = {**(config["Volumes"] or {}), _TARGET: {}}
    config["HostConfig"] = inspection["HostConfig"]
    # The container shares the network of another one, to which these settings belong. So they are cleared.
    for setting in ("Hostname", "Domainname", "ExposedPorts"):
        config[setting] = None

    api.remove_container(container, v=True, force=True)
    api.create_container_from_config(config, container)  # type: ignore[no-untyped-call]
    # The copies of folders have survived in their named volumes. Those of single files went with the old container.
    file_copies = [copy for copy in copies if copy.content is not None or copy.source.is_file()]
    fill(api, container, [*file_copies, Copy(folder, _TARGET, at_target=True)])
