"""Constants that earlier releases exported, and that Crosswind no longer uses. crosswind/_moved.py leads to them."""

import re

DEFAULT_RUN_OF_JOBS = ("jobs", ("kill", "kill:worker"))
MAX_PASSES_SHOWN = 12
STALLED_SYNC_FACTOR = 150
OTHER_VOTE_FLAG = re.compile(".*(transfer|force|disrupt).*")
