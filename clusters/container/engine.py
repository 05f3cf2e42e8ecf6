"""A client for the Docker engine. It uses the Docker SDK, and runs each call in a separate thread."""

from __future__ import annotations

import asyncio
import contextlib
import io
import os
import shutil
import tarfile
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path, PurePosixPath
from threading import Thread
from typing import IO, TYPE_CHECKING, Any, TypeVar

from crosswind.clusters.container.projects import PROJECT_LABEL, remove_project
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine import crashes
from crosswind.clusters.machine.slots import OWNER_LABEL

if TYPE_CHECKING:
    from docker import APIClient, DockerClient
    from docker.models.containers import Container

T = TypeVar("T")
SERVICE_LABEL = "com.docker.compose.service"
TIMEOUT_S = 60
FROZEN_WITHIN_S = 5.0
UNABLE = "unable to freeze"


@dataclass(frozen=True, slots=True)
class Condition:
    """The state of a container.

    pid:      the pid of its main process on the Docker host, or 0 if it is not running
    state:    "frozen", "running", or Docker's status for a container that is not running
    ended_ns: the wall-clock time of its last exit
    """

    id: str
    pid: int
    state: str
    exit_code: int
    ended_ns: int

    @property
    def runs(self) -> bool:
        return self.pid != 0


class Engine:
    """A Docker client. Its methods raise a one-line ClusterError if the engine does not answer or returns an error."""

    def __init__(self) -> None:
        import docker  # slow to import, and only this cluster needs it

        where = os.environ.get("DOCKER_HOST", "unix:///var/run/docker.sock")
        try:
            self._client: DockerClient = docker.from_env(timeout=TIMEOUT_S)
        except docker.errors.DockerException as error:
            raise ClusterError(f"no Docker engine answers at {where}: {_root_cause(error)}") from None
        with _explaining_errors(f"use the Docker engine at {where}"):
            self._client.ping()

    def close(self) -> None:
        self._client.close()

    async def condition(self, name: str) -> Condition:
        return await self._with_container(name, "inspect", _condition)

    async def pause(self, name: str) -> Condition:
        """Freeze a container, with retries. The cgroup v1 freezer fails if processes start while it works."""
        import docker

        def pause(container: Container) -> None:
            deadline_s = time.monotonic() + FROZEN_WITHIN_S
            while True:
                try:
                    return container.pause()
                except docker.errors.APIError as error:
                    if UNABLE not in str(error) or time.monotonic() > deadline_s:
                        raise

        return await self._change(name, "pause", pause)

    async def resume(self, name: str) -> Condition:
        return await self._change(name, "unpause", lambda container: container.unpause())

    async def kill(self, name: str) -> Condition:
        """Kill a container, also a frozen one; return when it has ended."""

        def kill(container: Container) -> None:
            container.kill("SIGKILL")
            container.wait(timeout=TIMEOUT_S)

        return await self._change(name, "kill", kill)

    async def stop(self, name: str, timeout_s: int) -> Condition:
        """Send SIGTERM to a container, and then SIGKILL if the container has not ended within `timeout_s`."""
        return await self._change(name, "stop", lambda container: container.stop(timeout=timeout_s))

    async def start(self, name: str) -> Condition:
        return await self._change(name, "start", lambda container: container.start())

    async def run(self, name: str, argv: Sequence[str]) -> str:
        """Run a command in a container as root, with permission to change the network. Return the output."""

        def run(container: Container) -> str:
            has_net_admin = "NET_ADMIN" in (container.attrs["HostConfig"]["CapAdd"] or ())
            result = container.exec_run(list(argv), privileged=not has_net_admin, user="root")
            code = result.exit_code
            output = result.output
            text = (output if isinstance(output, bytes) else b"".join(output)).decode("utf-8", "replace")
            if code != 0:
                raise ClusterError(
                    f"`{' '.join(argv)}` in {name} failed with exit code {code}: {text.strip()}"
                )
            return text

        return await self._with_container(name, "run a command in", run)

    async def execute(self, name: str, argv: Sequence[str]) -> tuple[int, bytes]:
        """Run a command in a container as the container's default user. Return the exit code and the output."""

        def run(api: APIClient) -> tuple[int, bytes]:
            exec_id = api.exec_create(name, list(argv))["Id"]
            output = api.exec_start(exec_id)
            return api.exec_inspect(exec_id)["ExitCode"], output

        return await self.call(f"run a command in {name}", run)

    async def start_attached(self, name: str, stdout: Path, stderr: Path) -> tuple[int, asyncio.Future[int]]:
        """Start a container, and append its output to these files as it arrives. This works with any logging driver.

        Return the container's pid (0 if it has already ended) and a future of its exit code.
        """
        exit_code: Future[int] = Future()
        exit_code.set_running_or_notify_cancel()  # From now on, a cancelled waiter cannot cancel this future.

        def follow(api: APIClient, frames: Any) -> None:
            """Write the container's output to the files until it ends, and then set `exit_code`.

            Each frame is (stdout's bytes, stderr's bytes), and one of the two is None.
            """
            try:
                with (
                    _explaining_errors(f"follow {name}"),
                    stdout.open("ab", buffering=0) as stdout_file,
                    stderr.open("ab", buffering=0) as stderr_file,
                ):
                    with contextlib.closing(frames._response):  # the SDK leaves its socket open
                        for stdout_data, stderr_data in frames:
                            if stdout_data:
                                stdout_file.write(stdout_data)
                            else:
                                stderr_file.write(stderr_data or b"")
                    exit_code.set_result(api.wait(name, timeout=None)["StatusCode"])
            except (ClusterError, OSError) as error:
                exit_code.set_exception(ClusterError(str(error)))

        def start(api: APIClient) -> int:
            frames = api.attach(name, stream=True, demux=True)
            api.start(name)
            Thread(target=follow, args=(api, frames), name="output", daemon=True).start()
            return int(api.inspect_container(name)["State"]["Pid"])

        pid = await self.call(f"start {name}", start)
        return pid, asyncio.wrap_future(exit_code)

    async def image_settings(self, image: str) -> dict[str, Any]:
        """Return the `Config` of an image, with its healthcheck and the ports that it exposes."""
        sdk_image = await self.call(f"inspect {image}", lambda api: self._client.images.get(image))
        return sdk_image.attrs["Config"] or {}

    async def call(self, doing: str, act: Callable[[APIClient], T]) -> T:
        """Call `act` with the SDK's low-level client. `doing` completes the error message "cannot …"."""

        def call() -> T:
            with _explaining_errors(doing):
                return act(self._client.api)

        return await asyncio.to_thread(call)

    async def logs(self, name: str) -> tuple[bytes, bytes]:
        """Return (stdout, stderr) since the container was created."""
        return await self._with_container(
            name,
            "read the logs of",
            lambda container: (
                container.logs(stdout=True, stderr=False),
                container.logs(stdout=False, stderr=True),
            ),
        )

    async def last_lines(self, name: str, count: int = 5) -> str:
        """Return the last lines of a container's output, to append to an error message."""
        excerpt = [line for log in await self.logs(name) for line in crashes.excerpt(log, count)]
        lines = "".join(f"\n  {crashes.quoted(line)}" for line in excerpt)
        return f"; its last lines:{lines or ' none'}"

    async def read(self, name: str, directory: str) -> dict[str, bytes]:
        """Return {file name: content} for a directory in a container, or {} if the directory does not exist.

        This also works if the container is not running.
        """

        def read(container: Container) -> dict[str, bytes]:
            import docker

            try:
                stream, _ = container.get_archive(directory)
            except docker.errors.NotFound:
                return {}
            return _files_in_archive(b"".join(stream))

        return await self._with_container(name, "read files of", read)

    async def copy(self, name: str, path: str, into: Path, is_wanted: Callable[[str], bool]) -> None:
        """Copy the files at or below `path` from a container, if `is_wanted` accepts them.

        Each file keeps its full path, but below the local directory `into`.
        """

        def copy(container: Container) -> None:
            import docker

            with tempfile.TemporaryFile(dir=into) as archive:
                try:
                    chunks, _ = container.get_archive(path)
                    archive.writelines(chunks)
                except docker.errors.NotFound:
                    return
                archive.seek(0)
                try:
                    _unpack(archive, PurePosixPath(path).parent, into, is_wanted)
                except tarfile.TarError as error:  # a file became shorter while the engine packed it
                    raise ClusterError(f"cannot copy {path} of {name}: {error}") from None

        await self._with_container(name, "read files of", copy)

    async def wipe(self, name: str, directory: str) -> None:
        """Empty a directory on a volume of a container that does not run."""

        def wipe(container: Container) -> None:
            self._client.containers.run(
                container.attrs["Image"],
                ["sh", "-c", f"rm -rf {directory}/*"],
                volumes_from=[str(container.id)],
                network_mode="none",
                user="root",
                entrypoint=[],
                remove=True,
            )

        await self._with_container(name, "wipe the data of", wipe)

    async def remove(self, name: str) -> None:
        await self._with_container(name, "remove", lambda container: container.remove(force=True, v=True))

    async def variable(self, name: str, variable: str) -> str:
        """Return an environment variable of a container, or "" if it is not set."""

        def read(container: Container) -> str:
            assignments = [assignment.partition("=") for assignment in container.attrs["Config"]["Env"]]
            values = {key: value for key, _, value in assignments}
            return str(values.get(variable, ""))

        return await self._with_container(name, "inspect", read)

    async def is_current(self, name: str) -> bool:
        """Return whether a container was created from the newest version of its image."""

        def compare(container: Container) -> bool:
            newest_image = self._client.images.get(container.attrs["Config"]["Image"])
            return bool(container.attrs["Image"] == newest_image.id)

        return await self._with_container(name, "inspect the image of", compare)

    async def has_realtime(self, image: str, share: int) -> bool:
        """Return whether to give containers `cpu_rt_runtime=share`: microseconds of real-time scheduling per second.

        Under cgroup v2 the result is False, because only cgroup v1 has this setting. Under cgroup v1 it is True if
        Docker accepts the setting. Docker has no query for that, so this method tries to start a container.
        """
        import docker

        def try_container() -> bool:
            if str(self._client.info().get("CgroupVersion")) != "1":
                return False
            try:
                probe = self._client.containers.create(
                    image, ["true"], network_mode="none", cpu_rt_runtime=share
                )
            except docker.errors.DockerException:
                return False
            try:
                probe.start()
            except docker.errors.DockerException:
                return False
            finally:
                probe.remove(force=True)
            return True

        return await asyncio.to_thread(try_container)

    def remove_project(self, project: str) -> list[str]:
        """Remove a compose project's containers, networks and volumes; return the names of the containers."""
        with _explaining_errors(f"remove what is left of {project}"):
            return remove_project(self._client, project)

    async def services(self, project: str) -> dict[str, str]:
        """Return {service: container name} of a compose project, also for containers that do not run."""

        def services() -> dict[str, str]:
            containers = self._client.containers.list(
                all=True, filters={"label": f"{PROJECT_LABEL}={project}"}, ignore_removed=True
            )
            return {container.labels[SERVICE_LABEL]: str(container.name) for container in containers}

        with _explaining_errors(f"list the containers of {project}"):
            return await asyncio.to_thread(services)

    async def containers(self, project: str | None = None) -> list[dict[str, Any]]:
        """Return the `docker inspect` data of all containers, or only of those in one Compose project."""
        filters: dict[str, str | list[str] | bool] = (
            {"label": f"{PROJECT_LABEL}={project}"} if project else {}
        )

        def inspect() -> list[dict[str, Any]]:
            containers = self._client.containers.list(all=True, filters=filters, ignore_removed=True)
            return [container.attrs for container in containers]

        with _explaining_errors(f"list the containers of {project or 'this engine'}"):
            return await asyncio.to_thread(inspect)

    def images(self, name: str) -> list[str]:
        """Return the tags of an image, such as "crosswind/base:1". If `name` includes a tag, look only for that tag."""
        with _explaining_errors(f"look for the image {name}"):
            return [tag for image in self._client.images.list(name) for tag in image.tags]

    def build(self, name: str, dockerfile: str) -> None:
        """Build an image that needs no files."""
        with _explaining_errors(f"build the image {name}"):
            self._client.images.build(fileobj=io.BytesIO(dockerfile.encode()), tag=name, rm=True)

    def projects(self, owner: str) -> list[str]:
        """Return the Compose projects of this owner that still have a container, a network or a volume."""
        filters: dict[str, str | list[str] | bool] = {"label": f"{OWNER_LABEL}={owner}"}
        with _explaining_errors("list what killed runs have left behind"):
            containers = self._client.containers.list(all=True, filters=filters, ignore_removed=True)
            label_sets = [container.labels for container in containers]
            label_sets += [network.attrs["Labels"] for network in self._client.networks.list(filters=filters)]
            label_sets += [volume.attrs["Labels"] for volume in self._client.volumes.list(filters=filters)]
        return sorted({labels[PROJECT_LABEL] for labels in label_sets if PROJECT_LABEL in labels})

    def subnets(self) -> list[str]:
        """Return the subnets of all networks, such as "10.10.0.0/24"."""
        with _explaining_errors("list networks"):
            return [
                config["Subnet"]
                for network in self._client.networks.list()
                for config in (network.attrs.get("IPAM") or {}).get("Config") or []
                if "Subnet" in config
            ]

    async def _change(self, name: str, operation: str, action: Callable[[Container], Any]) -> Condition:
        def change(container: Container) -> Condition:
            action(container)
            container.reload()
            return _condition(container)

        return await self._with_container(name, operation, change)

    async def _with_container(self, name: str, operation: str, action: Callable[[Container], T]) -> T:
        def call() -> T:
            with _explaining_errors(f"{operation} {name}"):
                return action(self._client.containers.get(name))

        return await asyncio.to_thread(call)


@contextlib.contextmanager
def _explaining_errors(doing: str) -> Iterator[None]:
    import docker
    import requests

    try:
        yield
    except requests.ReadTimeout:
        raise ClusterError(
            f"cannot {doing}: the Docker engine did not answer within {TIMEOUT_S} s; if `docker info`"
            " does not answer either, restart the engine"
        ) from None
    except (docker.errors.DockerException, requests.RequestException) as error:
        explanation = getattr(error, "explanation", None) or error
        raise ClusterError(f"cannot {doing}: {str(explanation).strip()}") from None


def _root_cause(error: BaseException) -> BaseException:
    """Return the original error, which the SDK wraps in several others."""
    while (cause := error.__cause__ or error.__context__) is not None:
        error = cause
    return error


def _condition(container: Container) -> Condition:
    state = container.attrs["State"]
    if state["Paused"]:
        status = "frozen"
    elif state["Running"]:
        status = "running"
    else:
        status = str(state["Status"])
    return Condition(
        id=str(container.id),
        pid=int(state["Pid"]),
        state=status,
        exit_code=int(state["ExitCode"]),
        ended_ns=_wall_ns(state["FinishedAt"]),
    )


def _wall_ns(text: str) -> int:
    """Convert a Docker timestamp to nanoseconds since the epoch.

    For a container that has never ended, Docker reports an end time in the year 1.
    """
    # The text looks like 2024-01-02T03:04:05.123456789Z. datetime would drop the nanoseconds.
    moment = datetime.fromisoformat(text[:19] + "+00:00")
    fraction = text[20:].rstrip("Z").ljust(9, "0")[:9]
    return int(moment.timestamp()) * 10**9 + (int(fraction) if fraction.isdigit() else 0)


def _unpack(archive: IO[bytes], parent: PurePosixPath, into: Path, is_wanted: Callable[[str], bool]) -> None:
    with tarfile.open(fileobj=archive) as tar:
        for member in tar:
            file = parent / member.name
            content = tar.extractfile(member) if member.isfile() and ".." not in file.parts else None
            if content is not None and is_wanted(str(file)):
                copy = into / file.relative_to("/")
                copy.parent.mkdir(parents=True, exist_ok=True)
                with copy.open("wb") as copied_file:
                    shutil.copyfileobj(content, copied_file)


def _files_in_archive(archive: bytes) -> dict[str, bytes]:
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        files = {}
        for member in tar.getmembers():
            content = tar.extractfile(member) if member.isfile() else None
            if content is not None:
                files[member.name.rsplit("/", 1)[-1]] = content.read()
        return files
