"""Lists of faults that earlier releases exported, kept for compatibility.

Crosswind itself uses the attribute `does` of each fault instead.
"""

from crosswind.nemesis import NEMESES, having
from crosswind.nemesis.does import declared

OUTAGES = tuple(name for name in having("outage") if NEMESES[name].on == "nodes")
BEGIN_WITH_LEADER = having("begins_with_leader")
ALSO_ALONE = having("also_alone")
OPT_IN = having("opt_in")
MIXERS = having("mixes")
FAULTS = {name: declared(fault).hunt_weight for name, fault in NEMESES.items()}
