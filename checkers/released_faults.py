"""The properties of the faults in releases up to 0.4.0. Runs of those releases stored only the faults' names.

Do not add new faults here.
"""

from __future__ import annotations

from typing import Any

# {fault: the state of its nodes from its proof to its heal}
SILENCING = {
    "pause": "paused",
    "kill": "dead",
    "stop": "stopped",
    "power-off": "without power",
    "upgrade": "stopped",
}
ONLY_LINKS = ("partition", "latency", "loss", "duplicate", "reorder", "rate", "churn", "slow-ack")
ON_LINKS = (*ONLY_LINKS, "deposed", "bare-majority")
DEPOSING = ("partition", "pause", "kill", "stop")
DOWN = ("kill", "stop", "cloud")
_AT_POINTS = (
    "crash-point",
    "crash-point-kill",
    "crash-point-power",
    "crash-point-stall",
    "crash-point-error",
)
_CRASHING = ("kill", "power-off", "cloud", "trigger", "deposed", "bare-majority", "rotate", *_AT_POINTS)
_ENDING = (*_CRASHING, "stop", "upgrade", "membership", "disk", "bit-rot", "workers", "gateway", "minio")
_HARMING = {
    "processes": (*_ENDING, "pause"),
    "unsynced": _CRASHING,
    "links": (*ON_LINKS, "corrupt", "trigger"),
    "connections": ("reset", "lose-reply", "delay-request"),
    "disks": ("disk", *_AT_POINTS),
    "data": ("disk", "bit-rot"),
    "clocks": ("clock",),
    "cpu": ("slow-node",),
    "members": ("membership",),
    "services": ("cloud", "gateway", "minio"),
}


def released(name: str) -> dict[str, Any]:
    """Return the properties of the fault `name` from an earlier release, in the format that current runs store."""
    harms = [harm for harm, names in _HARMING.items() if name in names]
    return {
        "harms": harms if harms or name == "maintenance" else ["unknown"],
        "restarts": name in _ENDING or not harms,
        "outage": name in (*SILENCING, "cloud", "bit-rot", "workers"),
        "deposes": name in (*DEPOSING, *DOWN),
        "slows": name == "latency",
        "at_points": name in _AT_POINTS,
    }
