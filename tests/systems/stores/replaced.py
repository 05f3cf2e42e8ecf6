"""Stores whose nodes lose their files, or are replaced. Each correct one is followed by its broken twins."""

import json

from tests.systems.stores.described import SERVER, Adopts, Hopeless, ask


class Roster(Adopts):
    """A majority decides who is a member."""

    def start(self, node, nodes):
        *python, _, settings = super().start(node, nodes)
        return [*python, SERVER.with_name("member_server.py"), settings]

    def members(self, node):
        return ask(node, "members")

    def remove(self, node, other):
        ask(other, "expel", node.name)

    def add(self, node, other):
        ask(other, "admit", node.name)


class ExpelsAlone(Hopeless, Roster):
    bug = "expels-alone"


class KeepsOldMembers(Roster):
    bug = "keeps-old-members"
    catch_up_s = 4.0  # a busy machine must not be late for half of it


class NoticesWipes(Hopeless, Adopts):
    started = frozenset()

    def is_wiped(self, node):
        has_run = node.name in self.started
        self.started = self.started | {node.name}
        return has_run and node.first_start


class RefusesWithoutFiles(NoticesWipes):
    """A node knows that it has run before, and so does not start from an empty directory."""

    def start(self, node, nodes):
        return (
            ["sh", "-c", "echo my log is gone; exit 1"] if self.is_wiped(node) else super().start(node, nodes)
        )


class BootstrapsAlone(NoticesWipes):
    """A node takes an empty directory for the order to found a cluster of its own."""

    def start(self, node, nodes):
        *command, settings = super().start(node, nodes)
        alone = {"links": {}, "data": [], "reads": 1, "writes": 1} if self.is_wiped(node) else {}
        return [*command, json.dumps(json.loads(settings) | alone)]
