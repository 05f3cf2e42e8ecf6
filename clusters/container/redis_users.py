"""Finds a login among the users of a Redis server (https://redis.io/commands/acl-setuser)."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

_DEFAULT = "default"


@dataclass
class _User:
    is_on: bool = False
    needs_password: bool = True
    passwords: list[str] = field(default_factory=list, repr=False)
    has_all_commands: bool = False

    @property
    def can_log_in(self) -> bool:
        return self.is_on and (bool(self.passwords) or not self.needs_password)

    def apply(self, rule: str) -> None:
        """Apply one rule of ACL SETUSER. ">password" adds a password, and "<password" removes one."""
        if rule in ("on", "off"):
            self.is_on = rule == "on"
        elif rule in ("nopass", "resetpass"):
            self.passwords.clear()
            self.needs_password = rule == "resetpass"
        elif rule.startswith(">"):
            self.passwords.append(rule[1:])
        elif rule.startswith("<") and rule[1:] in self.passwords:
            self.passwords.remove(rule[1:])
        elif rule in ("+@all", "allcommands"):
            self.has_all_commands = True
        elif rule.startswith("-") or rule == "nocommands":
            self.has_all_commands = False


def login(arguments: Sequence[str], requirepass: str) -> tuple[str, str]:
    """Return the name and the password of the user with the most rights. The default user's name is "".

    arguments: those of the server, such as ["--user", "default", "on", ">secret"]
    """
    users = _users(arguments)
    if _DEFAULT not in users:
        return "", requirepass
    usable = {name: user for name, user in users.items() if user.can_log_in}
    if not usable:
        return "", requirepass
    name = max(usable, key=lambda name: (usable[name].has_all_commands, name == _DEFAULT))
    password = next(iter(usable[name].passwords), "")
    return ("" if name == _DEFAULT else name), password


def _users(arguments: Sequence[str]) -> dict[str, _User]:
    """Return {name: user} for the `--user NAME RULE…` options among a server's arguments."""
    options: list[list[str]] = [[]]  # Each option is a list of its name and its values.
    for argument in arguments:
        if argument.startswith("--"):
            options.append(argument.split())  # an option may have its values in the same argument
        else:
            options[-1].append(argument)

    users = {}
    for option in options:
        if len(option) > 1 and option[0] == "--user":
            name, *rules = option[1:]
            users[name] = _User()
            for rule in rules:
                users[name].apply(rule)
    return users
