"""A store whose class allows stale reads, and its twins, on real processes."""

import pytest

from tests.systems.stores import described
from tests.systems.test_broken_stores import KILLED, Scene, run

pytestmark = pytest.mark.slow

KILL_ALL = Scene("register", "kill", "all", KILLED)
KEYS = 30


@pytest.mark.parametrize(
    ("store", "validity", "summary"),
    [
        (described.StaleReads, "yes", "stale reads were allowed"),
        (described.StaleReadsWithoutLog, "no", "lost-write"),
        pytest.param(described.Gossip, "no", "Read #", marks=pytest.mark.long),
    ],
)
def test_only_the_declared_staleness_passes(store, validity, summary, tmp_path):
    # On few keys, new writes would replace all lost values before the final reads.
    result, summaries = run(KILL_ALL, store, tmp_path, keys=KEYS)
    assert result.validity == validity, summaries
    assert summary in summaries
