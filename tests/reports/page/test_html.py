"""The page itself, read as a parser reads it; tests.reports.page.test_browser opens it in a real browser."""

from __future__ import annotations

import time
from collections.abc import Callable
from dataclasses import replace
from functools import cache
from html.parser import HTMLParser
from pathlib import Path

import pytest

from crosswind.checkers.history import History, Op, OpType
from crosswind.checkers.verdict import Anomaly, Validity, Verdict
from crosswind.reports.measure import completed, measure
from crosswind.reports.page.charts import DOT_X, charts
from crosswind.reports.page.html import render, write_report
from crosswind.reports.page.svg import TimeScale
from crosswind.reports.stored.record import Run
from crosswind.reports.terminal.text import verdict_lines
from tests.reports.synthetic import HOSTILE, NODES, WORKERS, at

pytestmark = pytest.mark.slow

VOID = ("meta", "link", "img", "br", "hr", "input")


class Page(HTMLParser):
    """A page's elements as (tag, attributes), and its text by the section (an id) that it stands in."""

    def __init__(self, page: str) -> None:
        super().__init__()
        self.elements: list[tuple[str, dict[str, str | None]]] = []
        self.sections: dict[str, str] = {"": ""}
        self.titles: list[str] = []
        self._open: list[str] = []
        self._section = ""
        self.feed(page)
        assert self._open == [], "every element that is opened is closed"

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.elements.append((tag, dict(attrs)))
        if tag not in VOID:
            self._open.append(tag)
        if tag == "section":
            self._section = str(dict(attrs)["id"])
            self.sections[self._section] = ""

    def handle_startendtag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.elements.append((tag, dict(attrs)))

    def handle_endtag(self, tag: str) -> None:
        if tag == "td":
            self.sections[self._section] += "|"
        assert self._open.pop() == tag

    def handle_data(self, data: str) -> None:
        if self._open[-1:] == ["title"]:
            self.titles.append(data)
        elif self._open[-1:] not in (["style"], ["script"]):
            self.sections[self._section] += data

    def count(self, class_: str) -> int:
        """How many elements have a class."""
        return sum(class_ in (attributes.get("class") or "").split() for _, attributes in self.elements)


@pytest.fixture(scope="module")
def page(saved: Callable[[str], Run]) -> Callable[[str], Page]:
    return cache(lambda kind: Page(render(saved(kind))))


KINDS = ("good", "stale-read", "two-leaders", "unknown", "vacuous", "crashed", "hostile")


@pytest.mark.parametrize(
    ("kind", "outcome", "said"),
    [
        (
            "good",
            "PASS",
            "No contradiction found: all 7 checkers say yes over 1,749 operations, 3 faults that took",
        ),
        ("stale-read", "FAIL", "returned a list without"),
        ("two-leaders", "FAIL", "cp-gcp-1 and cp-azure-1 both became leader of term 2, 20 ms apart."),
        ("unknown", "UNKNOWN", "recovery could not decide: the host was 2.1 s late"),
        ("vacuous", "VACUOUS", "linearizability shows nothing"),
        ("crashed", "UNKNOWN", "The run was not judged: ClusterError: cp-gcp-1 did not answer within 15 s."),
    ],
)
def test_the_banner_says_how_it_ended(
    page: Callable[[str], Page], kind: str, outcome: str, said: str
) -> None:
    banner = page(kind).sections[""]
    assert outcome in banner
    assert said in banner
    assert "11e1b58c0d" in banner
    assert page(kind).titles[0].startswith(outcome)


def test_sections_come_in_the_order_of_what_matters(page: Callable[[str], Page]) -> None:
    order = ["", "what-happened", "cluster", "operations", "checkers", "environment", "files"]
    assert list(page("stale-read").sections) == order
    assert list(page("good").sections) == [name for name in order if name != "what-happened"]


def test_the_line_that_runs_it_again(page: Callable[[str], Page]) -> None:
    text = page("stale-read").sections[""]
    assert "pytest --workload=append --nemesis=partition,pause,kill,latency --seed=7" in text
    assert "may take several tries (local)" in text


def test_an_anomaly_is_told_with_what_it_concerns(page: Callable[[str], Page]) -> None:
    stale = page("stale-read")
    text = " ".join(stale.sections["what-happened"].split())
    assert (
        "stale-read at 7.068 s A read returns the latest completed write · found by linearizability" in text
    )
    assert "acknowledged before it was invoked" in text
    assert "6.771 s|#490|process 4 at cp-gcp-1|append 251 to 2|ok, log index 251|109 ms" in text
    assert "6.500 s|−568 ms|cp-gcp-1|became leader in term 2" in text
    banner = " ".join(stale.sections[""].split())
    assert "Broken rule: A read returns the latest completed write At 7.068 s: the read at" in banner
    assert (
        "leader: cp-gcp-1 (term 2, for 568 ms); active faults: partition isolate-leader on cp-aws-1" in banner
    )
    assert "append 251 to 2" in banner
    assert stale.count("mark") == 4  # at the finding, in the cluster's lanes, in latency, in throughput


@pytest.mark.parametrize("kind", ["unknown", "vacuous"])
def test_what_keeps_a_run_from_passing_is_told(page: Callable[[str], Page], kind: str) -> None:
    assert kind in page(kind).sections["what-happened"]


def test_lanes_show_faults_roles_and_workers(page: Callable[[str], Page]) -> None:
    good = page("good")
    text = good.sections["cluster"]
    titles = "\n".join(good.titles)
    for name in (
        *NODES,
        *WORKERS,
        "partition",
        "pause",
        "kill",
        "latency",
        "term 1",
        "term 2",
        "term 4",
        "down",
    ):
        assert name in text
    assert "leader of term 2, 6.500 s to 21.000 s" in titles
    assert "partition isolate-leader on cp-aws-1, 6.000 s to 12.080 s" in titles
    assert "cp-azure-1 paused by a fault, 15.080 s to 18.280 s" in titles
    assert "worker-gcp-1 offline, 14.000 s to 20.500 s" in titles
    assert "no proof that it took effect" in titles
    assert "held back 41,812 bytes on 4 links; none passed" in text
    assert good.count("rival") == 0


def test_two_leaders_of_one_term_are_marked(page: Callable[[str], Page]) -> None:
    rivals = page("two-leaders")
    assert rivals.count("rival") == 4  # around the finding, and in the whole run
    assert sum("another node was leader of the same term" in title for title in rivals.titles) == 4


def test_latency_and_throughput_have_the_faults_through_both(page: Callable[[str], Page]) -> None:
    good = page("good")
    assert good.count("band") == 8
    assert good.count("percentile") == 3 + 3  # drawn, and in the legend
    assert any("p50" in title and "p99" in title for title in good.titles)
    dots = {
        a["class"]: (a["d"] or "").count("M")
        for tag, a in good.elements
        if tag == "path" and "dots" in str(a["class"])
    }
    assert dots == {
        "dots ok": 1,
        "dots redirected": 1,
        "dots fail": 1,
        "dots info": 1,
    }  # the legend's come last


def test_every_operation_has_a_dot_in_the_latency_chart(saved: Callable[[str], Run]) -> None:
    measured = measure(saved("good").history)
    scale = TimeScale(measured.start_ns, measured.end_ns)
    drawn = charts(measured, (), scale)
    assert drawn is not None
    for outcome in ("ok", "info"):
        path = str(drawn[0].plot).partition(f'" class="dots {outcome}"')[0].rpartition('d="')[2]
        dots = {int(dot.split()[0]) for dot in path.split("M")[1:]}
        found = [scale.path_x(int(ns)) for ns in completed(measured, outcome)[0]]
        assert found
        assert all(dots & set(range(x - DOT_X, x + 2)) for x in found)


def test_the_environment_is_told(page: Callable[[str], Page]) -> None:
    text = page("good").sections["environment"]
    for said in ("Example CPU @ 2.40GHz, 8 cores, 2 usable", "grpcio 1.85.1", "2 moments over 5 ms",
                 "cut, delay, kill, pause", "CLOCK_MONOTONIC", "16.0 GiB", "nodes 3"):  # fmt: skip
        assert said in text


def test_a_simulated_run_says_what_took_no_part(saved: Callable[[str], Run]) -> None:
    run = saved("good")
    simulated = Page(render(replace(run, meta=run.meta | {"clock": "virtual"}))).sections
    for section in ("", "environment"):
        assert "gRPC, fsync and processes took no part" in simulated[section]
    assert "over 5 ms" not in simulated["environment"]
    assert "took no part" not in Page(render(run)).sections[""]


@pytest.mark.parametrize("kind", KINDS)
def test_the_page_asks_for_nothing(page: Callable[[str], Page], kind: str) -> None:
    """No element that loads anything, no link but to the run's own files and the list of runs, a policy that
    allows no other."""
    for tag, attributes in page(kind).elements:
        assert tag not in ("link", "img", "iframe", "object", "embed", "base", "form", "image", "use"), tag
        assert "src" not in attributes
        assert not [name for name in attributes if name.startswith("on") or name == "style"]
        href = attributes.get("href")
        own = href == "../index.html" or (
            not (href or "").startswith(("/", "..")) and ":" not in (href or "")
        )
        assert href is None or (tag == "a" and own)
    policies = [
        a["content"] or "" for _, a in page(kind).elements if a.get("http-equiv") == "Content-Security-Policy"
    ]
    assert len(policies) == 1
    assert policies[0].startswith("default-src 'none'; ")
    assert "unsafe" not in policies[0]


def test_hostile_text_stays_text(page: Callable[[str], Page], saved: Callable[[str], Run]) -> None:
    raw = render(saved("hostile"))
    assert HOSTILE not in raw
    assert "<img" not in raw
    assert raw.count("<script>") == raw.count("</script>") == 1
    hostile = page("hostile")
    for section in ("", "what-happened", "checkers", "environment"):
        assert HOSTILE in hostile.sections[section]


@pytest.mark.parametrize(
    "meta",
    [
        {},
        {"status": "running"},
        {"plan": None, "host": None, "facts": None, "time_zero": None},
        {"host": {"cpu": None, "commit": {}, "packages": None}, "time_zero": {}, "facts": {"phases": {}}},
    ],
)
def test_however_little_there_is_it_renders(tmp_path: Path, meta: dict[str, object]) -> None:
    text = Page(render(Run(tmp_path, meta, History(facts=meta.get("facts") or {})))).sections  # type: ignore[arg-type]
    assert "UNKNOWN" in text[""]
    assert "No operation completed." in text["operations"]


def test_parts_that_are_missing_leave_the_others(saved: Callable[[str], Run]) -> None:
    run = saved("good")
    whole = Page(render(run))

    def page_with(history: History) -> Page:
        page = Page(render(Run(run.path, run.meta, history, run.verdicts)))
        assert page.sections.keys() >= whole.sections.keys()
        for verdict in run.verdicts or ():
            assert verdict.checker in page.sections["checkers"]
        return page

    only_ops = page_with(History(ops=run.history.ops))
    assert "Latency and throughput" in only_ops.sections["operations"]
    assert only_ops.sections["cluster"].count("✓ proven") == 3

    only_events = page_with(History(events=run.history.events))
    assert NODES[0] in only_events.sections["cluster"]
    assert "Latency and throughput" not in only_events.sections["operations"]

    only_injection = page_with(History(ops=[op for op in run.history.ops if op.process == "nemesis"][:1]))
    assert "not healed" in only_injection.sections["cluster"]

    page_with(History(worker_states=run.history.worker_states, facts={"phases": {"load": None}}))
    page_with(History(ops=run.history.ops[:1]))
    page_with(History(ops=[Op(0, 5, 1, "ok", "append", None)]))


def test_consequences_are_folded_and_counted(saved: Callable[[str], Run]) -> None:
    run = saved("good")
    lost = [Anomaly("lost", f"append {i} is lost", tuple(range(40)), (), at(8 + i)) for i in range(60)]
    stale = Anomaly("stale", "a stale read", (), (), at(8.1))
    verdict = Verdict("linearizability", Validity.NO, "61 anomalies", (*lost, stale))
    page = Page(render(Run(run.path, run.meta, run.history, (verdict,))))
    text = " ".join(page.sections["what-happened"].split())
    assert page.count("finding") == 1
    assert "60 later anomalies, which may be consequences" in text
    assert "12.000 s lost (linearizability) append 4 is lost" in text
    assert "and 10 more in results.json" in text
    assert "more operations and events, listed in results.json" in text
    terminal = verdict_lines([verdict]).splitlines()
    assert terminal[1:] == [
        "    lost: append 0 is lost (and 59 more of this kind)",
        "    stale: a stale read",
    ]


def _many(how_many: int) -> list[Op]:
    """Operations one after the other, each of another length."""
    found = []
    for i in range(how_many):
        began = at(3) + i * 250_000
        took = 1_000_000 + i * 7_919 % 90_000_000
        kind: OpType = "info" if i % 97 == 0 else "fail" if i % 89 == 0 else "ok"
        found.append(Op(2 * i, began, i, "invoke", "append", [1, i]))
        found.append(Op(2 * i + 1, began + took, i, kind, "append", [1, i]))
    return found


def test_a_hundred_thousand_operations_stay_small_and_quick(saved: Callable[[str], Run]) -> None:
    run = saved("good")
    nemesis = [op for op in run.history.ops if op.process == "nemesis"]
    history = History(ops=[*_many(100_000), *nemesis], events=run.history.events, facts=run.history.facts)
    began = time.process_time()  # the host's other work is not ours
    page = render(Run(run.path, run.meta, history, run.verdicts))
    took_s = time.process_time() - began
    assert "100,000" in page
    assert len(page.encode()) < 2_000_000
    assert took_s < 5, f"took {took_s:.1f} s"


def test_the_report_lies_with_its_run(saved: Callable[[str], Run]) -> None:
    run = saved("good")
    path = write_report(run.path)
    assert path == run.path / "report.html"
    text = Page(path.read_text(encoding="utf-8")).sections["files"]
    assert "history.jsonl" in text
    assert "events-0002.jsonl" in text


def test_marks_of_direction_and_huge_values_do_no_harm(saved: Callable[[str], Run]) -> None:
    run = saved("good")
    huge = "x" * 3_000_000
    reversed_ = "k1\u202e\u2066"
    ops = [
        Op(0, at(3), 1, "invoke", "append", [reversed_, huge]),
        Op(1, at(4), 1, "ok", "append", [reversed_, huge], error="\x1b[31m\u202e"),
    ]
    message = f"Read #0 returned {huge} without 55\u202e"
    verdict = Verdict(
        "linearizability", Validity.NO, message, (Anomaly("stale-read", message, (0,), (), at(3)),)
    )
    meta = run.meta | {"id": reversed_, "status": reversed_}
    page = render(Run(run.path, meta, History(ops=ops, facts=run.history.facts), (verdict,)))
    assert len(page) < 200_000
    assert not {"\u202e", "\u2066", "\x1b"} & set(page)
    assert "without 55" in page
