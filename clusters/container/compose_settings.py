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
# The characters that separate the commands of a shell script.
_SEPARATORS = ";&|\n"
# ${NAME:+text}
_ALTERNATIVE = re.compile(r"\$\{(?P<name>\w+):?\+(?P<text>[^{}]*)\}")
# $(cat PATH) or $(<PATH)
_FILE_CONTENT = re.compile(r"\$\((?:cat |< ?)\"?([^\s)\"]+)\"?\)")
# ${<PATH}, ${NAME}, ${NAME:-default} or $NAME
_VARIABLE = re.compile(
    r"\$(?:\{<(?P<path>[^}]+)\}|\{(?P<braced>\w+)(?::?-(?P<default>[^}]*)|[^}]*)\}|(?P<bare>\w+))"
)


class Settings:
    """A service's variables and commands, and the files that the Compose file mounts into it.

    user_file:  the whole output of `docker compose config`
    definition: the service's part of that output
    image:      the `Config` of its image; only the parts that are known without a build or a pull
    """

    def __init__(self, name: str, user_file: Facts, image: Facts) -> None:
        self.name = name
        self.user_file = user_file
        self.image = image
        self.definition: Facts = user_file["services"][name]

    @cached_property
    def of_image(self) -> dict[str, str]:
        """The variables that the image sets."""
        variables = {}
        for assignment in self.image.get("Env") or ():
            key, _, value = assignment.partition("=")
            variables[key] = value
        return variables

    @cached_property
    def of_file(self) -> dict[str, str]:
        """The variables that the Compose file sets. If X_FILE is the path of a secret, X is set to that secret."""
        environment = self.definition.get("environment") or {}
        variables = {key: _unescaped(value) for key, value in environment.items() if value is not None}
        for key, path in list(variables.items()):
            if key.endswith("_FILE"):
                secret = self.text(path).rstrip("\n")
                if secret and "\n" not in secret:
                    variables[key.removesuffix("_FILE").rstrip("_")] = secret
        return variables

    def get(self, *names: str) -> str:
        """Return the value of the first environment variable in `names` that is not empty, or ""."""
        env = self.of_image | self.of_file
        return next((env[name] for name in names if env.get(name)), "")

    @cached_property
    def commands(self) -> list[list[str]]:
        """The argv of each command that the service runs. A script after `sh -c` is split into its commands."""
        entrypoint = self.definition.get("entrypoint")
        command = self.definition.get("command")
        argv = [_unescaped(argument) for argument in (*(entrypoint or ()), *(command or ()))]
        if entrypoint is None and command is None:
            argv = self.image.get("Cmd") or []
        for index in range(1, len(argv) - 1):
            has_option_c = re.fullmatch(r"-\w*c\w*", argv[index])  # also "-ec", for example
            if has_option_c and any(Path(argument).name in _SHELLS for argument in argv[:index]):
                return list(self._split_script(argv[index + 1]))
        return [argv] if argv else []

    @property
    def arguments(self) -> list[str]:
        """The programs and arguments of all commands, in one list."""
        return [argument for command in self.commands for argument in command]

    @property
    def programs(self) -> list[str]:
        """The name of the program that each command runs.

        If the image's entrypoint supplies the program, the result is the command's first option, such as "-c".
        """
        lines = (_PREFIX.sub("", " ".join(command)) for command in self.commands)
        return [PurePosixPath(line.split(" ")[0]).name for line in lines if line]

    def text(self, path: str) -> str:
        """Return the content of a file in the container, or "" if the content is not known.

        The content is known for secrets, configs and files that are mounted from this machine.
        """
        for kind, folder in (("secrets", "/run/secrets"), ("configs", "/")):
            for reference in self.definition.get(kind, ()):
                target = PurePosixPath(folder, reference.get("target") or reference["source"])
                if target == PurePosixPath(path):
                    source = self.user_file[kind][reference["source"]]
                    if "file" in source:
                        return read(Path(source["file"]))
                    content = _unescaped(source.get("content", ""))
                    return content or os.getenv(source.get("environment", ""), "")
        # The deepest mount hides the others, so it is tried first.
        for mount in sorted(self.definition.get("volumes", ()), key=lambda mount: -len(mount["target"])):
            if mount["type"] == "bind" and PurePosixPath(path).is_relative_to(mount["target"]):
                return read(Path(mount["source"], PurePosixPath(path).relative_to(mount["target"])))
        return ""

    def _split_script(self, script: str) -> Iterator[list[str]]:
        """Yield the argv of each command of a shell script, with its variables replaced as far as they are known."""

        def alternative(match: re.Match[str]) -> str:
            """Expand ${NAME:+text}, which is the text if the variable is set."""
            return match["text"] if self.get(match["name"]) else ""

        def value(match: re.Match[str]) -> str:
            """Expand one match of _VARIABLE: a file's content, or a variable with an optional default."""
            if match["path"]:
                return self.text(match["path"]).rstrip("\n")
            return self.get(match["braced"] or match["bare"]) or match["default"] or ""

        script = _ALTERNATIVE.sub(alternative, script)
        script = script.replace("\\\n", " ")  # Join continued lines.
        # The shell replaces variables after it has split the words, so a password may contain anything. We do the
        # same. `$(cat PATH)` first becomes the made-up variable `${<PATH}`, so that it stays within one word.
        script = _FILE_CONTENT.sub(r"${<\1}", script)

        # Split into words as a shell does, but keep the separators of commands, also the newline, as tokens.
        tokens = shlex.shlex(script, posix=True, punctuation_chars=_SEPARATORS)
        tokens.whitespace = " \t\r"
        tokens.whitespace_split = True
        tokens.commenters = ""
        argv: list[str] = []
        with contextlib.suppress(ValueError):  # a quote is not closed, and the shell will say so
            for token in tokens:
                is_separator = token and not token.strip(_SEPARATORS)
                if not is_separator:
                    argv.append(_VARIABLE.sub(value, token))
                elif argv:
                    yield argv
                    argv = []
        if argv:
            yield argv


def image_of(service: Facts) -> Facts:
    """Return the `Config` of a service's image, with its `Name`, without building or pulling the image.

    For a service that has a `build` section, the result is derived from the Dockerfile. It describes the target
    stage, or the last stage if the service names no target.
    """
    build = service.get("build")
    if not build:
        return {**_inspect_image(service.get("image", "")), "Name": service.get("image", "")}
    dockerfile = build.get("dockerfile_inline") or read(
        Path(build["context"], build.get("dockerfile", "Dockerfile"))
    )
    dockerfile = re.sub(r"\\\r?\n", " ", dockerfile)  # Join continued lines.

    build_arguments: dict[str, str] = {key: value for key, value in build.get("args", {}).items() if value}
    # `stages` maps the name of each stage to its `Config`. A stage without a name is filed under its base image.
    # `stage` is the `Config` that is being read. It is the very dict that `stages` holds, so changes show in both.
    stages: dict[str, Facts] = {}
    stage: Facts = {"Name": service.get("image", "")}
    for instruction, rest in re.findall(r"(?im)^\s*(arg|from|env|cmd) +(.*\S)", dockerfile):
        # Replace $NAME and ${NAME} by the build argument of that name. Other variables stay as they are.
        expanded = re.sub(r"\$\{?(\w+)\}?", lambda match: build_arguments.get(match[1], match[0]), rest)
        with contextlib.suppress(ValueError, IndexError):  # the build will say what is wrong with the line
            operands = [operand for operand in shlex.split(expanded) if not operand.startswith("--platform")]
            match instruction.upper():
                case "ARG":
                    name, _, default = operands[0].partition("=")
                    build_arguments.setdefault(name, default)
                case "FROM":  # FROM BASE [AS NAME]
                    base = operands[0]
                    stage = dict(stages.get(base) or image_of({"image": base}))
                    stages[operands[-1]] = stage
                case "ENV":  # ENV A=1 B=2, or ENV NAME VALUE
                    pairs = operands if "=" in operands[0] else [f"{operands[0]}={' '.join(operands[1:])}"]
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


def _inspect_image(image: str) -> Facts:
    command = ["docker", "image", "inspect", "--format={{json .Config}}", "--", image]
    result = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, check=False)
    return (json.loads(result.stdout) or {}) if result.returncode == 0 else {}


def _unescaped(text: str) -> str:
    """Replace `$$` by `$`. Compose escapes each `$` in its output, so that the output is a valid Compose file."""
    return text.replace("$$", "$")
