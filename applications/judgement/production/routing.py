"""Sends an action to the second instance of each service that has one."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace

from crosswind.applications.judgement.actions import Action, Reply
from crosswind.harness.scripted import App
from crosswind.system.interface import Node


class SecondInstances(App):
    """A view of a running application in which a role's name stands for its second node, and not for its first."""

    def __init__(self, app: App) -> None:
        vars(self).update(vars(app))

    def node(self, name: str, *, direct: bool = False) -> Node:
        nodes = [node for node, role in self.roles.items() if role == name]
        return super().node(nodes[1] if len(nodes) > 1 else name, direct=direct)


@dataclass(frozen=True, slots=True)
class _OnSecond:
    """Unlike two closures, two of these are equal, so that cases can share their runs."""

    perform: Callable[[App], Reply]

    def __call__(self, app: App) -> Reply:
        return self.perform(SecondInstances(app))


def on_second(action: Action) -> Action:
    return replace(action, perform=_OnSecond(action.perform))
