"""Write the generated parts of the docs: the table of findings, what their saved runs show, and the tables of workloads
and faults.

    python scripts/pages.py                                          # writes them all
    python scripts/pages.py --add reports/runs/latest nats-lost-update

A finding is a page docs/found/NAME.md. Its title is "SYSTEM VERSION: what broke", and its second line is
<!-- KIND: FAULTS -->. --add begins such a page for a run that failed, and saves what the verdict rests on in
docs/found/NAME/.

    python scripts/pages.py --picture nats-power-loss                # draws docs/report.png, with chromium
"""

from __future__ import annotations

import argparse
import json
import re
import shutil
import subprocess
from collections.abc import Callable, Iterator
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from crosswind.checkers.history import NEMESIS, Call, Op
from crosswind.checkers.verdict import Validity
from crosswind.harness.adapters.fault_matrix import WAYS, Least, Led, Most, faults
from crosswind.harness.judging.judge import judge
from crosswind.nemesis import NEMESES
from crosswind.nemesis.schedule import FILE as SCHEDULE
from crosswind.reports.findings import Finding
from crosswind.reports.measure import Measured
from crosswind.reports.page.html import render
from crosswind.reports.stored.record import SCHEMA, Run, load
from crosswind.reports.terminal.text import findings_of, story
from crosswind.workloads import WORKLOADS
from scripts.tables import MARKER, refreshed

DOCS = Path(__file__).resolve().parents[1] / "docs"
FOUND = DOCS / "found"
READS = ("read", "generate", "poll")
ABOUT = (
    "# SYSTEM VERSION: what broke\n<!-- unclear: {} -->\n\nWhat the system promises, and where it says so.\n"
)
SAVED = "\n## The saved run\n"
FOUND_INTRO = """\
# Found with Crosswind

<!-- Written by scripts/pages.py from docs/found. -->
These are real systems, each tested on one machine. [Runs and hunts](benchmarks/systems.md) also lists what passed.
"""
FOUND_HEADINGS = {
    "bug": "## Bugs\n\nEach of these breaks a promise.",
    "unclear": "## Unclear\n\nThese follow from a design or a setting, but we cite no documentation that allows them.",
    "documented": "## Documented behaviour\n\nThese are no bugs: the system promises no more with these settings.",
}

# The columns of the table of faults.
HEADINGS = {
    "hosts": "your system on hosts",
    "start": "your system behind proxies",
    "compose": "your Compose file",
    "nodes": "your running system",
    "local": "orchestrator: processes",
    "docker": "orchestrator: containers",
    "simulator": "orchestrator: simulator",
}


def judged(run: Run) -> tuple[Measured, Finding]:
    """Judge a run, and return what it found first. Raises ValueError if the verdict is not a no."""
    wrong = tuple(verdict for verdict in judge(run) if verdict.valid is Validity.NO)
    measured, findings = findings_of(replace(run, verdicts=wrong))
    if not findings:
        raise ValueError(f"{run.path}: the checkers find nothing wrong")
    return measured, findings[0]


def add(source: Path, name: str) -> Path:
    """Save in docs/found/<name> what the verdict on a run rests on, and return the finding's page."""
    run = load(source)
    folder = FOUND / name
    ops = sorted(_kept(run, frozenset(judged(run)[1].anomaly.ops)), key=lambda op: (op.time_ns, op.index))
    lines = [{k: value for k, value in asdict(op).items() if value is not None or k == "value"} for op in ops]
    folder.mkdir(parents=True)
    command = "pytest " + run.meta["command"].partition(" ")[2]
    plan = run.meta["plan"]
    if "--schedule=" in command:  # the command then finds that file here
        shutil.copy(source / SCHEDULE, folder)
        here = str(folder.relative_to(DOCS.parent))
        command = re.sub(r"(?<=--schedule=)\S+", here, command)
        plan["schedule"] = plan.get("schedule") and here
    (folder / "history.jsonl").write_text(
        "".join(json.dumps(line, separators=(",", ":")) + "\n" for line in lines)
    )
    meta = {key: run.meta[key] for key in ("status", "id", "seed", "plan", "time_zero", "facts")}
    meta["facts"].pop("failover_s", None)  # what is kept does not show who led
    (folder / "run.json").write_text(
        json.dumps({"schema": SCHEMA, "command": command} | meta, indent=1) + "\n"
    )
    judged(load(folder))
    page = FOUND / f"{name}.md"
    page.write_text(ABOUT.format(", ".join(plan["nemeses"])))
    return page


def _kept(run: Run, named: frozenset[int]) -> Iterator[Op]:
    """Yield the operations on the same object until the last that is named. Left out are failures and other reads:
    they change nothing, so what is impossible without them is impossible with them. A log keeps its polls, since a
    record that none returns is lost."""
    calls = list(run.history.calls())
    told = [call for call in calls if named & _indices(call)]
    until_ns = max((call.completion or call.invoke).time_ns for call in told)
    if run.meta["plan"]["workload"] == "queue":
        elements = {element for call in told for element in _elements(call)}
        calls = [call for call in calls if call in told or call.type == "info" or elements & _elements(call)]
    has_keys = not WORKLOADS[run.meta["plan"]["workload"]].model
    keys = {call.invoke.value[0] for call in told} if has_keys else set()
    reads = () if run.meta["plan"]["workload"] == "log" else READS
    for call in calls:
        if call not in told and (call.type == "fail" or call.invoke.f in reads):
            continue
        if call.invoke.time_ns <= until_ns and (not has_keys or call.invoke.value[0] in keys):
            yield call.invoke
            if call.completion is not None and call.completion.time_ns <= until_ns:
                yield call.completion
    faults = [op for op in run.history.ops if op.process == NEMESIS]
    begun = {op.value.get("step") for op in faults if op.time_ns <= until_ns}
    for op in faults:
        if op.value.get("step") in begun:  # with its end, or it would seem to last for the whole run
            yield replace(op, value=op.value | {"evidence": {}} if "evidence" in op.value else op.value)


def _elements(call: Call) -> set[object]:
    """Return the elements that a call put into a queue or took out."""
    value = (call.completion or call.invoke).value
    return set(value) if isinstance(value, (list, tuple)) else {value} - {None}


def _indices(call: Call) -> frozenset[int]:
    return frozenset({call.invoke.index} | ({call.completion.index} if call.completion else set()))


def draw(name: str) -> Path:
    """Draw the top of a finding's report, as the README shows it."""
    picture = DOCS / "report.png"
    with TemporaryDirectory() as scratch:
        page = Path(scratch, "report.html")
        page.write_text(render(replace(load(FOUND / name), verdicts=tuple(judge(load(FOUND / name))))))
        size = ["--window-size=1200,545", "--hide-scrollbars", f"--screenshot={picture}"]
        subprocess.run(["chromium", "--headless", "--no-sandbox", *size, page.as_uri()], check=True)
    return picture


def found_page() -> str:
    """Return the page, with a table for each kind of finding."""
    rows: dict[str, list[str]] = {kind: [] for kind in FOUND_HEADINGS}
    for page in FOUND.glob("*.md"):
        head = re.match(r"# (.+?): (.+)\n<!-- (\w+): (.+) -->\n", page.read_text(encoding="utf-8"))
        if not head or head[3] not in rows:
            raise ValueError(f"{page}: expected '# SYSTEM: what broke', and below it '<!-- bug: crash -->'")
        system, broke, kind, fault = head.groups()
        rows[kind].append(f"| {system} | [{broke}](found/{page.name}) | {fault} |\n")
    return FOUND_INTRO + "".join(
        f"\n{heading}\n\n| system | what broke | fault |\n|---|---|---|\n{''.join(sorted(rows[kind], key=str.lower))}"
        for kind, heading in FOUND_HEADINGS.items()
    )


def finding_page(name: str) -> str:
    """Return a finding's page. It ends with the anomaly of its saved run, and the command that repeats the run."""
    run = load(FOUND / name)
    measured, finding = judged(run)
    told = "\n".join([*story(finding, room=9), *list(_faults(measured, finding))[-6:]])
    text = (FOUND / f"{name}.md").read_text(encoding="utf-8").partition(SAVED)[0]
    return (
        f"{text}{SAVED}\n<!-- Written by scripts/pages.py. -->\n"
        f"It is cut down to what the verdict rests on. `crosswind judge docs/found/{name}` judges it again.\n"
        f"\n```text\n{told}\n```\n\nThis command repeats the run. Timing differs, so it may take several tries.\n"
        f"\n    {run.meta['command']}\n"
    )


def _faults(measured: Measured, finding: Finding) -> Iterator[str]:
    """Describe the faults that had ended when the error showed."""
    for fault in measured.faults:
        if fault.healed_ns is not None and fault.healed_ns <= (finding.time_ns or fault.healed_ns):
            until = measured.at(fault.healed_ns)
            yield f"before: {fault.summary}, from {measured.at(fault.inject_ns)} to {until}"


def workloads_page() -> str:
    """Return the page with its first table as it should be."""
    rows = [f"| `{name}` | {one.use} | {one.finds} | {one.proves} |\n" for name, one in WORKLOADS.items()]
    table = "| `--workload` | for | finds | a PASS means |\n|---|---|---|---|\n" + "".join(rows)
    text = (DOCS / "workloads.md").read_text(encoding="utf-8")
    return re.sub(r"(^\|.*\n)+", lambda _: table, text, count=1, flags=re.MULTILINE)


def faults_table() -> str:
    """Return a table with one row for all faults that work in the same ways."""
    rows: dict[tuple[str, ...], list[str]] = {}
    for name in NEMESES:
        cells = tuple(_support(way, name) for way in WAYS)
        if any(cells):
            rows.setdefault(cells, []).append(f"`{name}`")
    lines = [["fault", *(HEADINGS[way] for way in WAYS)], ["---"] * (1 + len(WAYS))]
    lines += [[" ".join(names), *cells] for cells, names in rows.items()]
    return "".join(f"| {' | '.join(line)} |\n" for line in lines)


def _support(way: str, name: str) -> str:
    answers = {"yes": Least, "with `leads`": Led, "with methods": Most}
    return next((answer for answer, system in answers.items() if name in faults(way, system)), "")


def faults_page() -> str:
    """Return the page with its table of backends as it should be."""
    text = (DOCS / "faults.md").read_text(encoding="utf-8")
    return re.sub(
        r"^\| fault \| your.*?\n(?!\|)",
        lambda _: faults_table(),
        refreshed(text),
        count=1,
        flags=re.MULTILINE | re.DOTALL,
    )


def page_with_tables(page: Path) -> str:
    return refreshed(page.read_text(encoding="utf-8"))


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--add", nargs=2, metavar=("RUN", "NAME"))
    parser.add_argument("--picture", metavar="NAME")
    options = parser.parse_args()
    if options.picture:
        print(draw(options.picture))
    elif options.add:
        print(add(Path(options.add[0]), options.add[1]), "is for you to write")
    else:
        for name, page in PAGES.items():
            (DOCS / name).write_text(page(), encoding="utf-8")


PAGES: dict[str, Callable[[], str]] = {
    page.name: partial(page_with_tables, page)
    for page in sorted(DOCS.glob("*.md"))
    if MARKER.search(page.read_text(encoding="utf-8"))
}
PAGES |= {
    "found.md": found_page,
    "workloads.md": workloads_page,
    "faults.md": faults_page,
} | {
    f"found/{run.parent.name}.md": partial(finding_page, run.parent.name)
    for run in sorted(FOUND.glob("*/run.json"))
}

if __name__ == "__main__":
    main()
