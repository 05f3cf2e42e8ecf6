"""How long the recorder waits for the job of a request. The clock is virtual."""

from types import SimpleNamespace

import pytest

from crosswind.applications.appfile import recorder
from crosswind.applications.explore.running import traffic
from crosswind.applications.stores import Change
from crosswind.harness.scripted.at_exchange import Seen

REPLIED_S = 10.0


class Shop:
    """The clock, the application and its stores. The request has added a job, and a poll comes once a second.

    writes_s, reads_s: how long after the reply the job adds a row, and sends a query
    """

    external = ()
    _session = SimpleNamespace(began_s=0.0)

    def __init__(self, writes_s=(), reads_s=(), polled_table="jobs"):
        self.roles = {}
        self.waited_s = 0.0
        self._writes_s = writes_s
        polls = [(second + 0.5, f"SELECT {polled_table}") for second in range(-3, 20)]
        reads = [(read_s, f"SELECT page{number}") for number, read_s in enumerate(reads_s)]
        self._log = [Seen(0, 0, "client", "api", "reply", "GET / -> 200", 0, "http", False, None)]
        for number, (after_s, query) in enumerate(sorted(polls + reads), 1):
            for side in ("request", "reply"):
                fields = len(self._log), REPLIED_S + after_s, "api", "db", side, query, number, "postgres"
                self._log.append(Seen(*fields, False, None, statement=query, harmless=side == "reply"))

    def monotonic(self):
        return REPLIED_S + self.waited_s

    def sleep(self, seconds):
        self.waited_s += seconds

    def exchanges(self, first):
        return [record for record in self._log[first:] if record.time_s <= self.monotonic()]

    def snapshot(self):
        return None

    def read(self, since):
        written = [write_s for write_s in self._writes_s if write_s <= self.waited_s]
        letters = [Change("letters", str(key), None, {"id": key}) for key in range(len(written))]
        return Change("jobs", "1", None, {"id": 1}), *letters


@pytest.fixture
def recorded_letters(monkeypatch):
    def count(shop):
        monkeypatch.setattr(recorder, "time", shop)
        monkeypatch.setattr(traffic, "time", shop)
        changes = recorder.Recorder(shop, shop, 0.02, 60, bool)._after_jobs(shop.snapshot())
        return sum(change.table == "letters" for change in changes)

    return count


def test_a_table_that_nobody_polls_needs_only_the_quiet_time(recorded_letters):
    shop = Shop(polled_table="settings")
    recorded_letters(shop)
    assert shop.waited_s < 0.1


def test_a_job_of_one_step_is_awaited_briefly_although_the_polls_go_on(recorded_letters):
    shop = Shop(writes_s=[0.8])
    assert recorded_letters(shop) == 1
    assert shop.waited_s == pytest.approx(0.8 + 0.4, abs=0.11)


def test_a_job_of_several_steps_may_pause_for_longer(recorded_letters):
    shop = Shop(writes_s=[0.6, 0.8, 1.9])
    assert recorded_letters(shop) == 3
    assert shop.waited_s == pytest.approx(1.9 + 1.3, abs=0.11)


def test_a_job_may_read_for_a_while_before_it_writes(recorded_letters):
    assert recorded_letters(Shop(reads_s=[0.8, 1.1, 1.4, 1.7], writes_s=[2.0])) == 1


@pytest.mark.slow
def test_the_wait_for_a_job_that_goes_on_has_a_limit(recorded_letters):
    shop = Shop(writes_s=[0.6 + 0.3 * step for step in range(50)])
    recorded_letters(shop)
    assert shop.waited_s == pytest.approx(recorder.MAX_SETTLING_S, abs=0.11)
