"""Cuts links between containers by dropping incoming packets in each node's network namespace.

To cut a->b, a rule at b drops and counts all packets from a's address. The count proves that the cut had an effect.
The harness uses nsenter if the containers run on this host, and the Docker API otherwise (Docker Desktop).
"""

from __future__ import annotations

import asyncio
import os
import shlex
import shutil
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from crosswind.clusters.container.engine import Condition, Engine
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.machine.addresses import Pair

CHAIN = "CROSSWIND"


class Firewall:
    """The iptables rules that cut links between containers.

    homes:           {site: its address}
    container(site): returns the name of a site's container
    """

    def __init__(self, engine: Engine, homes: Mapping[str, str], container: Callable[[str], str]) -> None:
        self._engine = engine
        self._homes = homes
        self._container = container
        self._conditions: dict[str, Condition] = {}
        # {site: the sites whose packets it drops}, and a lock for each site's rules.
        self._cuts: defaultdict[str, list[str]] = defaultdict(list)
        self._locks: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)

    async def prepare(self, site: str, condition: Condition) -> None:
        """Create the iptables chain of a site that has just started. Idempotent.

        The chain counts the bytes from every other site, and has the cuts that are active. It replaces any rules that
        an earlier run has left.

        condition: the state of the site's container, which includes its pid
        """
        async with self._locks[site]:
            self._conditions[site] = condition
            # The DROP rules come first. A rule without a target only counts, so it sees the bytes that have passed.
            rules = [f"-A {CHAIN} -s {self._homes[source]} -j DROP" for source in self._cuts[site]]
            rules += [f"-A {CHAIN} -s {home}" for other, home in self._homes.items() if other != site]
            empty_chain = f":{CHAIN} - [0:0]"  # This line creates the chain, or empties it.
            await self._restore(site, [empty_chain, *rules])

            # Send all incoming packets through the chain, unless that rule exists already.
            input_rules = await self._run(site, ["iptables", "-w", "-S", "INPUT"])
            # Whole lines are compared, because the name of another chain may begin like ours.
            if f"-A INPUT -j {CHAIN}" not in input_rules.splitlines():
                await self._run(site, ["iptables", "-w", "-I", "INPUT", "-j", CHAIN])

    def gone(self, site: str) -> None:
        """Record that a site has ended and has lost its rules. `prepare` restores them at its next start."""
        self._conditions.pop(site, None)

    async def open(self) -> None:
        """Remove the chain from every site."""
        for site in list(self._conditions):
            await self._run(site, ["iptables", "-w", "-D", "INPUT", "-j", CHAIN])
            await self._restore(site, [f":{CHAIN} - [0:0]", f"-X {CHAIN}"])

    async def cut(self, links: Sequence[Pair]) -> None:
        """Cut links. All links to one site are cut at the same moment."""
        await self._change(links, cut=True)

    async def mend(self, links: Sequence[Pair]) -> None:
        """Heal cut links. Idempotent."""
        await self._change(links, cut=False)

    async def counts(self, links: Sequence[Pair]) -> dict[Pair, tuple[int, int]]:
        """Return {link: (bytes dropped, bytes passed)}, counted since `prepare` was called for the link's destination.

        The counts are (0, 0) if the destination is not running.
        """
        sites = list(dict.fromkeys(b for _, b in links))
        counters = dict(zip(sites, await asyncio.gather(*map(self._read_counters, sites)), strict=True))
        return {(a, b): counters[b].get(self._homes[a], (0, 0)) for a, b in links}

    async def still_cut(self) -> list[str]:
        """Return the links that are still cut, according to the rules of all running sites."""
        sites = list(self._conditions)
        listings = await asyncio.gather(*(self._run(site, ["iptables", "-w", "-S", CHAIN]) for site in sites))
        names = {home: site for site, home in self._homes.items()}
        descriptions = []
        for site, rules in zip(sites, listings, strict=True):
            for source in _dropped_sources(rules):
                descriptions.append(f"{names.get(source, source)}->{site} is still harmed: cut")
        return descriptions

    async def _change(self, links: Sequence[Pair], *, cut: bool) -> None:
        sources: defaultdict[str, list[str]] = defaultdict(list)
        for a, b in dict.fromkeys(links):
            sources[b].append(a)
        # If the caller is cancelled, the change goes on, and the next one at this site waits for it.
        changes = (self._change_at(site, site_sources, cut=cut) for site, site_sources in sources.items())
        await asyncio.gather(*map(asyncio.shield, changes))

    async def _change_at(self, site: str, sources: Sequence[str], *, cut: bool) -> None:
        """Make `site` drop the packets from `sources` if `cut` is true, or else accept them again. Idempotent."""
        async with self._locks[site]:
            cut_sources = self._cuts[site]
            if cut:
                changed = [source for source in sources if source not in cut_sources]
            else:
                changed = [source for source in sources if source in cut_sources]
            if not changed:
                return

            action = "-I" if cut else "-D"  # Insert or delete the rule.
            await self._restore(
                site, [f"{action} {CHAIN} -s {self._homes[source]} -j DROP" for source in changed]
            )
            for source in changed:
                if cut:
                    cut_sources.append(source)
                else:
                    cut_sources.remove(source)

    async def _read_counters(self, site: str) -> dict[str, tuple[int, int]]:
        """Return a site's counters as {source address: (bytes dropped, bytes passed)}."""
        async with self._locks[site]:
            listing = await self._run(site, ["iptables", "-w", "-nvxL", CHAIN])
        counters: dict[str, tuple[int, int]] = {}
        # After two lines of headings, each line is one rule: packets, bytes, ..., source, destination.
        for line in listing.splitlines()[2:]:
            columns = line.split()
            size_bytes = int(columns[1])
            source = columns[-2].removesuffix("/32")
            dropped, passed = counters.get(source, (0, 0))
            if "DROP" in columns:
                dropped += size_bytes
            else:
                passed += size_bytes
            counters[source] = dropped, passed
        return counters

    async def _restore(self, site: str, rules: Sequence[str]) -> None:
        text = "\n".join(["*filter", *rules, "COMMIT", ""])
        await self._run(site, ["iptables-restore", "-w", "--noflush"], text)

    async def _run(self, site: str, argv: Sequence[str], text: str = "") -> str:
        """Run a command in a site's network namespace, with `text` as its input, and return the output.

        Return "" if the site's container is not running, or exits during the command.
        """
        condition = self._conditions.get(site)
        if condition is None:
            return ""
        try:
            # Use nsenter if the container runs on this host and we may enter it, and otherwise the Docker API.
            if _at_hand(condition):
                return await _on_host(site, condition.pid, argv, text)
            return await self._in_container(site, argv, text)
        except ClusterError:
            # The error is expected if the container has exited or restarted meanwhile. Otherwise it is a real one.
            current = await self._engine.condition(self._container(site))
            is_same_process = self._conditions.get(site) is condition and current.pid == condition.pid
            if is_same_process:
                raise
            return ""

    async def _in_container(self, site: str, argv: Sequence[str], text: str) -> str:
        command = f"{shlex.join(argv)} <<'END'\n{text}END\n"
        return await self._engine.run(self._container(site), ["sh", "-c", command])


def _dropped_sources(rules: str) -> list[str]:
    """Return the source addresses of rules such as `-A CHAIN -s 10.0.0.1/32 -j DROP`."""
    split_rules = [rule.split() for rule in rules.splitlines()]
    return [rule[rule.index("-s") + 1].removesuffix("/32") for rule in split_rules if rule[-1:] == ["DROP"]]


async def _on_host(site: str, pid: int, argv: Sequence[str], text: str) -> str:
    process = await asyncio.create_subprocess_exec(
        *("nsenter", "-t", str(pid), "-n", *argv),
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    output, errors = await process.communicate(text.encode())
    if process.returncode != 0:
        reason = errors.decode("utf-8", "replace").strip()
        raise ClusterError(
            f"`{' '.join(argv)}` for {site} failed with exit code {process.returncode}: {reason}"
        )
    return output.decode("utf-8", "replace")


def _at_hand(condition: Condition) -> bool:
    """Return whether the container runs on this host, and we may enter its namespaces."""
    return (
        os.geteuid() == 0
        and shutil.which("nsenter") is not None
        and shutil.which("iptables-restore") is not None
        and _is_on_this_host(condition)
    )


def _is_on_this_host(condition: Condition) -> bool:
    try:
        return condition.id in Path(f"/proc/{condition.pid}/cgroup").read_text()
    except OSError:
        return False
