"""A tiny Raft with pre-votes, whose nodes send JSON lines, and do not wait for replies."""

import json
from collections import defaultdict
from dataclasses import dataclass, field
from itertools import count, permutations
from random import Random

from crosswind import Raft
from tests.clusters.wire.traffic import Wire

NODES = "abc"
# How servers depart from one reply for each request, in order.
HABITS = ("reorders", "loses", "fails", "answers-dropped", "ignores-other")
BUGS = ("double-vote", "any-log", "early-commit", "lost-log", "half-quorum")


def decode(stream):
    fields = json.loads(stream.readline())
    return None if "dropped" in fields else fields


@dataclass
class Node:
    name: str
    term: int = 0
    voted_for: str = ""
    role: str = "follower"
    log: list = field(default_factory=list)
    commit: int = 0
    next_index: dict = field(default_factory=dict)

    def term_at(self, index):
        return self.log[index - 1]["term"] if index else 0

    def follow(self, term):
        if term > self.term:
            self.voted_for = ""
        self.term = term
        self.role = "follower"


class Cluster:
    """One run. The nodes always know which request a reply answers, but only `style` "ids" writes that down.

    style:       "ids", "named" (replies name their call), "granted" (votes have a field of their own), or "bare"
    habits_from: the step from which the servers have their habits, as if a fault began there
    """

    def __init__(self, seed, style, habits=(), *, habits_from=0, bug=None):
        self.wire = Wire(Raft(decode=decode, in_order=True))
        self._rng = Random(seed)
        self._style = style
        self._all_habits = habits
        self._habits_from = habits_from
        self._habits = ()
        self._bug = bug
        self._nodes = {name: Node(name) for name in NODES}
        self._ids = count(1)
        self._connections = {}
        self._waiting = defaultdict(list)
        for link in permutations(NODES, 2):
            self._connect(link)

    def run(self, steps=300):
        rng = self._rng
        self._stand(self._nodes["a"], is_pre_vote=True)
        for step in range(steps):
            if step == self._habits_from:
                self._habits = self._all_habits
            node = self._nodes[rng.choice(NODES)]
            link = (node.name, rng.choice(self._peers(node)))
            busy_links = [link for link, requests in self._waiting.items() if requests]
            chance = rng.random()
            if chance < 0.55 and busy_links:
                self._serve(rng.choice(busy_links))
            elif chance < 0.9:
                self._lead(rng.choice([it for it in self._nodes.values() if it.role == "leader"] or [node]))
            elif chance < 0.93:
                self._ping(link)
            elif chance < 0.95 and step > 30:
                self._restart(node)
            elif step > 30 and node.role != "leader":
                self._stand(node, is_pre_vote=rng.random() < 0.5)
        self.wire.now_ns += 1
        return self.wire.flush()

    def _peers(self, node):
        return [name for name in NODES if name != node.name]

    def _connect(self, link):
        self._connections[link] = self.wire.capture.open(*link, 1, reports_passing=False)
        self._waiting[link].clear()

    def _write(self, link, is_reply, fields):
        self.wire.now_ns += 1000
        if self._style != "ids":
            fields = {name: value for name, value in fields.items() if name != "request_id"}
        self._connections[link].see(is_reply, json.dumps(fields).encode() + b"\n")

    def _request(self, link, fields):
        fields = fields | {"request_id": next(self._ids)}
        self._write(link, False, fields)
        self._waiting[link].append(fields)

    def _ping(self, link):
        if "answers-dropped" in self._habits:
            self._request(link, {"dropped": True})
        elif "ignores-other" in self._habits:
            self._write(link, False, {"hello": True})

    def _restart(self, node):
        node.role = "follower"
        if self._bug == "lost-log":
            node.log = node.log[:-3]
            node.commit = 0
        for link in permutations(NODES, 2):
            if node.name in link:
                self._connect(link)
        self.wire.now_ns += 1000

    def _stand(self, node, *, is_pre_vote):
        node.role = "pre-candidate" if is_pre_vote else "candidate"
        if not is_pre_vote:
            node.term += 1
            node.voted_for = node.name
        last = {"last_log_index": len(node.log), "last_log_term": node.term_at(len(node.log))}
        request = {"call": "RequestVote", "term": node.term + is_pre_vote, "pre_vote": is_pre_vote, **last}
        for peer in self._peers(node):
            self._request((node.name, peer), request)

    def _lead(self, node):
        if node.role != "leader":
            return
        if self._rng.random() < 0.6:
            node.log.append({"term": node.term, "command": f"x{next(self._ids)}"})
        if self._bug == "early-commit" and node.term > 1:
            node.commit = len(node.log)
        peer = self._rng.choice(self._peers(node))
        previous = node.next_index[peer] - 1
        position = {"prev_log_index": previous, "prev_log_term": node.term_at(previous)}
        request = {"call": "AppendEntries", "term": node.term, "leader_commit": node.commit, **position}
        self._request((node.name, peer), request | {"entries": node.log[previous:]})
        node.next_index[peer] = len(node.log) + 1

    def _serve(self, link):
        waiting = self._waiting[link]
        request = waiting.pop(self._rng.randrange(len(waiting)) if "reorders" in self._habits else 0)
        caller, server = (self._nodes[name] for name in link)
        head = {"request_id": request["request_id"]}
        if "dropped" in request:
            self._write(link, True, head | {"term": server.term, "success": True})
            return
        if "fails" in self._habits and self._rng.random() < 0.1:
            self._write(link, True, head | {"dropped": True})
            return

        is_vote = request["call"] == "RequestVote"
        if request["term"] > server.term and not request.get("pre_vote"):
            server.follow(request["term"])
        is_yes = self._vote(server, caller, request) if is_vote else self._append(server, request)
        if "loses" in self._habits and self._rng.random() < 0.1:
            return
        if self._style in ("ids", "named"):
            head["call"] = f"{request['call']}Reply"
        outcome = "granted" if is_vote and self._style != "bare" else "success"
        # Like SOFAJRaft, a voter grants a pre-vote with its own term.
        self._write(link, True, head | {"term": server.term, outcome: is_yes})

        if server.term > caller.term:
            caller.follow(server.term)
        elif is_vote:
            self._count_vote(caller, request, is_yes)
        elif caller.role == "leader" and request["term"] == caller.term:
            self._count_append(caller, server.name, request, is_yes)

    def _vote(self, voter, candidate, request):
        own_last = (voter.term_at(len(voter.log)), len(voter.log))
        is_current = (
            request["last_log_term"],
            request["last_log_index"],
        ) >= own_last or self._bug == "any-log"
        if request["pre_vote"]:
            return is_current and request["term"] > voter.term
        is_free = voter.voted_for in ("", candidate.name) or self._bug == "double-vote"
        if not (is_current and is_free and request["term"] == voter.term):
            return False
        voter.voted_for = candidate.name
        return True

    def _append(self, follower, request):
        previous = request["prev_log_index"]
        if request["term"] < follower.term:
            return False
        follower.follow(request["term"])
        if previous > len(follower.log) or follower.term_at(previous) != request["prev_log_term"]:
            return False
        for index, entry in enumerate(request["entries"], previous + 1):
            if index > len(follower.log) or follower.term_at(index) != entry["term"]:
                follower.log[index - 1 :] = [entry]
        follower.commit = min(follower.commit, len(follower.log))
        return True

    def _count_vote(self, node, request, is_yes):
        if not (is_yes or (self._bug == "half-quorum" and node.term > 1)):
            return
        if request["pre_vote"]:
            if (node.role, node.term + 1) == ("pre-candidate", request["term"]):
                self._stand(node, is_pre_vote=False)
        elif (node.role, node.term) == ("candidate", request["term"]):
            node.role = "leader"
            node.next_index = dict.fromkeys(self._peers(node), len(node.log) + 1)

    def _count_append(self, leader, follower, request, is_yes):
        end = request["prev_log_index"] + len(request["entries"])
        if not is_yes:
            leader.next_index[follower] = max(
                1, min(leader.next_index[follower], request["prev_log_index"]) - 3
            )
        elif leader.term_at(end) == leader.term:
            leader.commit = max(leader.commit, end)
