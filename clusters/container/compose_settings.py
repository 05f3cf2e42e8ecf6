"""The settings of one service of a Compose file, as its program will see them."""

from __future__ import annotations

import contextlib
import json
import os
import re
import shlex
import subprocess
from collections.abc import Iterator
from functools import cached_property
from pathlib import Path, PurePosixPath

from crosswind.clusters.facts import Facts

# How much of a secret, a configuration file or a Dockerfile is read.
_READ_BYTES = 1 << 20
_SHELLS = ("sh", "bash", "ash", "dash")
# Words that may stand before the program of a command. `gosu postgres psql` runs psql.
_PREFIX = re.compile(r"^(?:(?:(?:gosu|su-exec) \S+|exec|env|\S*tini|--|\S*entrypoint\S*|\w+=\S*)(?: |$))*")


class Settings:
    """A service's variables and commands, and the files that the Compose file mounts into it.

    said:  the service's definition from `docker compose config`
    image: the `Config` of its image; only the parts that are known without a build or a pull
    """

    def __init__(self, name: str, users: Facts, image: Facts) -> None:
        self.name = name
        self.users = users
        self.image = image
        self.said: Facts = users["services"][name]

    @cached_property
    def of_image(self) -> dict[str, str]:
        """The variables that the image sets."""
        return {key: value for key, _, value in (it.partition("=") for it in self.image.get("Env") or ())}

    @cached_property
    def of_file(self) -> dict[str, str]:
        """The variables that the Compose file sets. If X_FILE is the path of a secret, X is set to that secret."""
        said = self.said.get("environment") or {}
        found = {key: _unescaped(value) for key, value in said.items() if value is not None}
        for key, path in list(found.items()):
            if key.endswith("_FILE") and "\n" not in (text := self.text(path).rstrip("\n")) and text:
                found[key.removesuffix("_FILE").rstrip("_")] = text
        return found

    def get(self, *names: str) -> str:
        """Return the value of the first environment variable in `names` that is not empty, or ""."""
        env = self.of_image | self.of_file
        return next((env[name] for name in names if env.get(name)), "")

    @cached_property
    def commands(self) -> list[list[str]]:
        """The words of each command that the service runs. A script after `sh -c` is split into its commands."""
        entrypoint = self.said.get("entrypoint")
        command = self.said.get("command")
        words = [_unescaped(it) for it in (*(entrypoint or ()), *(command or ()))]
        if entrypoint is None and command is None:
            words = self.image.get("Cmd") or []
        for at, word in enumerate(words[1:-1], 1):
            if re.fullmatch(r"-\w*c\w*", word) and any(Path(it).name in _SHELLS for it in words[:at]):
                return list(self._commands_of(words[at + 1]))
        return [words] if words else []

    @property
    def programs(self) -> list[str]:
        """The name of the program that each command runs.

        If the image's entrypoint supplies the program, the result is the command's first option, such as "-c".
        """
        lines = (_PREFIX.sub("", " ".join(words)) for words in self.commands)
        return [PurePosixPath(line.split(" ")[0]).name for line in lines if line]

    def text(self, path: str) -> str:
        """Return the content of a file in the container, or "" if the content is not known.

        The content is known for secrets, configs and files that are mounted from this machine.
        """
        for kind, folder in (("secrets", "/run/secrets"), ("configs", "/")):
            for use in self.said.get(kind, ()):
                if PurePosixPath(folder, use.get("target") or use["source"]) == PurePosixPath(path):
                    thing = self.users[kind][use["source"]]
                    if "file" in thing:
                        return read(Path(thing["file"]))
                    return _unescaped(thing.get("content", "")) or os.getenv(thing.get("environment", ""), "")
        for mount in sorted(self.said.get("volumes", ()), key=lambda it: -len(it["target"])):
            if mount["type"] == "bind" and PurePosixPath(path).is_relative_to(mount["target"]):
                return read(Path(mount["source"], PurePosixPath(path).relative_to(mount["target"])))
        return ""

    def _commands_of(self, script: str) -> Iterator[list[str]]:
        def value(found: re.Match[str]) -> str:
            if found["path"]:
                return self.text(found["path"]).rstrip("\n")
            return self.get(found["braced"] or found["bare"]) or found["default"] or ""

        script = re.sub(r"\$\{(\w+):?\+([^{}]*)\}", lambda it: it[2] if self.get(it[1]) else "", script)
        # The shell replaces variables after it has split the words, so a password may contain anything.
        script = re.sub(r"\$\((?:cat |< ?)\"?([^\s)\"]+)\"?\)", r"${<\1}", script.replace("\\\n", " "))
        variable = (
            r"\$(?:\{<(?P<path>[^}]+)\}|\{(?P<braced>\w+)(?::?-(?P<default>[^}]*)|[^}]*)\}|(?P<bare>\w+))"
        )
        tokens = shlex.shlex(script, posix=True, punctuation_chars=";&|\n")
        tokens.whitespace = " \t\r"
        tokens.whitespace_split = True
        tokens.commenters = ""
        words: list[str] = []
        with contextlib.suppress(ValueError):  # a quote is not closed, and the shell will say so
            for token in tokens:
                if token.strip(";&|\n") or not token:
                    words.append(re.sub(variable, value, token))
                elif words:
                    yield words
                    words = []
        if words:
            yield words


def image_of(service: Facts) -> Facts:
    """Return the `Config` of a service's image, with its `Name`, without building or pulling the image.

    For a service that has a `build` section, the result is derived from the Dockerfile. It describes the target
    stage, or the last stage if the service names no target.
    """
    build = service.get("build")
    if not build:
        return {**_inspected(service.get("image", "")), "Name": service.get("image", "")}
    text = build.get("dockerfile_inline") or read(
        Path(build["context"], build.get("dockerfile", "Dockerfile"))
    )
    arguments: dict[str, str] = {key: value for key, value in build.get("args", {}).items() if value}
    stages: dict[str, Facts] = {}
    stage: Facts = {"Name": service.get("image", "")}
    for verb, rest in re.findall(r"(?im)^\s*(arg|from|env|cmd) +(.*\S)", re.sub(r"\\\r?\n", " ", text)):
        line = re.sub(r"\$\{?(\w+)\}?", lambda it: arguments.get(it[1], it[0]), rest)
        with contextlib.suppress(ValueError, IndexError):  # the build will say what is wrong with the line
            words = [it for it in shlex.split(line) if not it.startswith("--platform")]
            match verb.upper():
                case "ARG":
                    arguments.setdefault(*words[0].partition("=")[::2])
                case "FROM":
                    stage = stages[words[-1]] = {**(stages.get(words[0]) or image_of({"image": words[0]}))}
                case "ENV":
                    pairs = words if "=" in words[0] else [f"{words[0]}={' '.join(words[1:])}"]
                    stage["Env"] = [*(stage.get("Env") or ()), *pairs]
                case "CMD":
                    stage["Cmd"] = json.loads(rest) if rest.startswith("[") else ["sh", "-c", rest]
    return stages.get(build.get("target"), stage)


def read(file: Path) -> str:
    """Return the beginning of an ordinary file, or "" if it cannot be read."""
    with contextlib.suppress(OSError):
        if file.is_file():
            with file.open(encoding="utf-8-sig", errors="replace", newline="") as stream:
                return stream.read(_READ_BYTES)
    return ""


def _inspected(image: str) -> Facts:
    command = ["docker", "image", "inspect", "--format={{json .Config}}", "--", image]
    asked = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, check=False)
    return (json.loads(asked.stdout) or {}) if asked.returncode == 0 else {}


def _unescaped(text: str) -> str:
    """Replace `$$` by `$`. Compose escapes each `$` in its output, so that the output is a valid Compose file."""
    return text.replace("$$", "$")
