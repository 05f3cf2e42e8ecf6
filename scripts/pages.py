"""Write the generated parts of the docs: the table of bugs, what their saved runs show, and the tables of flags,
workloads and faults.

    python scripts/pages.py                                          # writes them all
    python scripts/pages.py --add reports/runs/latest nats-lost-update

A bug has a page docs/found/NAME.md. Its title is "SYSTEM VERSION: what broke", and its second line is
<!-- bug: FAULTS -->. --add begins such a page for a run that failed, and saves what the verdict rests on in
docs/found/NAME/. If the behaviour is unclear or documented, delete the page, and add a row to docs/found/found.md.

    python scripts/pages.py --picture nats-power-loss                # draws docs/start/report.png, with chromium
    python scripts/pages.py --rule-picture RUN                       # the README's, from the Raft tutorial's failed run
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
from crosswind.harness.adapters.fault_matrix import WAYS, Compared, Least, Led, Most, faults
from crosswind.harness.judging.judge import judge
from crosswind.nemesis import NEMESES
from crosswind.nemesis.schedule import FILE as SCHEDULE
from crosswind.reports.findings import RunFinding
from crosswind.reports.measure import Measured
from crosswind.reports.page.html import render
from crosswind.reports.stored.record import SCHEMA, Run, load
from crosswind.reports.terminal.text import findings_of, story
from crosswind.workloads import WORKLOADS
from scripts.tables import MARKER, refreshed

DOCS = Path(__file__).resolve().parents[1] / "docs"
FOUND = DOCS / "found"
READ_OPERATIONS = ("read", "generate", "poll")
NEW_PAGE_TEMPLATE = (
    "# SYSTEM VERSION: what broke\n<!-- bug: {} -->\n\nWhat the system promises, and where it says so.\n"
)
SAVED_RUN_HEADING = "\n## The saved run\n"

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


def judged(run: Run) -> tuple[Measured, RunFinding]:
    """Judge a run, and return its measurements and its first finding. Raises ValueError if it has none."""
    failed_verdicts = tuple(verdict for verdict in judge(run) if verdict.valid is Validity.NO)
    measured, findings = findings_of(replace(run, verdicts=failed_verdicts))
    if not findings:
        raise ValueError(f"{run.path}: the checkers find nothing wrong")
    return measured, findings[0]


def add(source: Path, name: str) -> Path:
    """Copy the operations that show a run's anomaly to docs/found/<name>. Create the finding's page, and return it."""
    run = load(source)
    folder = FOUND / name
    _, finding = judged(run)
    ops = sorted(_relevant_ops(run, frozenset(finding.anomaly.ops)), key=lambda op: (op.time_ns, op.index))
    history_text = "".join(_json_line(op) for op in ops)
    folder.mkdir(parents=True)

    # The page shows the run as a pytest command, so the recorded command's first word is replaced.
    command = "pytest " + run.meta["command"].partition(" ")[2]
    plan = run.meta["plan"]
    # If the run replays a saved schedule, copy that file too, and make the command and the plan point to the copy.
    if "--schedule=" in command:
        shutil.copy(source / SCHEDULE, folder)
        relative_folder = str(folder.relative_to(DOCS.parent))
        command = re.sub(r"(?<=--schedule=)\S+", relative_folder, command)
        if plan.get("schedule"):
            plan["schedule"] = relative_folder
        else:
            plan.setdefault("schedule", None)

    (folder / "history.jsonl").write_text(history_text)
    meta = {key: run.meta[key] for key in ("status", "id", "seed", "plan", "time_zero", "facts")}
    meta["facts"].pop("failover_s", None)  # the saved operations do not show which node led
    (folder / "run.json").write_text(
        json.dumps({"schema": SCHEMA, "command": command} | meta, indent=1) + "\n"
    )
    judged(load(folder))  # raises if the saved part no longer shows an anomaly

    page = FOUND / f"{name}.md"
    page.write_text(NEW_PAGE_TEMPLATE.format(", ".join(plan["nemeses"])))
    return page


def _json_line(op: Op) -> str:
    """Return an operation as a line of history.jsonl. Of the fields that are None, only `value` is written."""
    fields = {name: value for name, value in asdict(op).items() if value is not None or name == "value"}
    return json.dumps(fields, separators=(",", ":")) + "\n"


def _relevant_ops(run: Run, anomaly_indices: frozenset[int]) -> Iterator[Op]:
    """Yield the operations on the anomaly's keys, up to the anomaly's last operation, and then the faults.

    Failed calls and reads are left out, unless they are part of the anomaly. They change nothing, so the anomaly
    remains without them. The workload `log` keeps its polls, because a record that no poll returns counts as lost.
    """
    workload = run.meta["plan"]["workload"]
    calls = list(run.history.calls())
    anomaly_calls = [call for call in calls if anomaly_indices & _indices(call)]
    until_ns = max((call.completion or call.invoke).time_ns for call in anomaly_calls)
    # A queue has no keys. Keep only the calls on the anomaly's elements, and those whose outcome is unknown ("info").
    if workload == "queue":
        elements = {element for call in anomaly_calls for element in _elements(call)}
        calls = [
            call
            for call in calls
            if call in anomaly_calls or call.type == "info" or elements & _elements(call)
        ]

    # Only the workloads without a named model have keys. The value of each of their operations begins with its key.
    has_keys = not WORKLOADS[workload].model
    keys = {call.invoke.value[0] for call in anomaly_calls} if has_keys else set()
    needless_reads = () if workload == "log" else READ_OPERATIONS
    for call in calls:
        changes_nothing = call.type == "fail" or call.invoke.f in needless_reads
        if changes_nothing and call not in anomaly_calls:
            continue
        if call.invoke.time_ns > until_ns:
            continue
        if has_keys and call.invoke.value[0] not in keys:
            continue
        yield call.invoke
        if call.completion is not None and call.completion.time_ns <= until_ns:
            yield call.completion
    yield from _fault_ops(run, until_ns)


def _fault_ops(run: Run, until_ns: int) -> Iterator[Op]:
    """Yield the operations of the faults that began by `until_ns`, without their evidence.

    A fault keeps its end even if that is later, or it would seem to last for the whole run.
    """
    fault_ops = [op for op in run.history.ops if op.process == NEMESIS]
    started_steps = {op.value.get("step") for op in fault_ops if op.time_ns <= until_ns}
    for op in fault_ops:
        if op.value.get("step") in started_steps:
            value = op.value | {"evidence": {}} if "evidence" in op.value else op.value
            yield replace(op, value=value)


def _elements(call: Call) -> set[object]:
    """Return the elements that a call put into a queue or took out."""
    value = (call.completion or call.invoke).value
    return set(value) if isinstance(value, (list, tuple)) else {value} - {None}


def _indices(call: Call) -> frozenset[int]:
    return frozenset({call.invoke.index} | ({call.completion.index} if call.completion else set()))


def draw(name: str) -> Path:
    """Draw the top of a finding's report, as docs/start/report.md shows it."""
    picture = DOCS / "start/report.png"
    with TemporaryDirectory() as scratch:
        page = Path(scratch, "report.html")
        page.write_text(render(replace(load(FOUND / name), verdicts=tuple(judge(load(FOUND / name))))))
        _screenshot(page, picture, 1200, 545)
    return picture


def draw_rule(run_folder: Path) -> Path:
    """Draw the broken rule and its messages from a run's report, as the README shows them."""
    from PIL import Image

    picture = DOCS / "start/broken-rule.png"
    _screenshot(run_folder.resolve() / "report.html", picture, 1000, 800)
    with Image.open(picture) as screen:
        head = screen.crop((24, 60, 976, 484))  # It has room for a proof of six lines.
    head.quantize(method=Image.Quantize.FASTOCTREE).save(picture, optimize=True)
    return picture


def _screenshot(page: Path, picture: Path, width: int, height: int) -> None:
    flags = [f"--window-size={width},{height}", "--hide-scrollbars", f"--screenshot={picture}"]
    subprocess.run(["chromium", "--headless", "--no-sandbox", *flags, page.as_uri()], check=True)


def found_page() -> str:
    """Return the page with its first table as it should be: a row for each bug's page."""
    rows = []
    for page in FOUND.glob("*.md"):
        if page.name == "found.md":
            continue
        header = re.match(r"# (.+?): (.+)\n<!-- bug: (.+) -->\n", page.read_text(encoding="utf-8"))
        if not header:
            raise ValueError(f"{page}: expected '# SYSTEM: what broke', and below it '<!-- bug: crash -->'")
        system, what_broke, fault = header.groups()
        rows.append(f"| {system} | [{what_broke}]({page.name}) | {fault} |\n")

    table = "| system | what broke | fault |\n|---|---|---|\n" + "".join(sorted(rows, key=str.lower))
    return _with_first_table(FOUND / "found.md", table)


def _with_first_table(page: Path, table: str) -> str:
    """Return the text of a page, with this table in place of its first one."""
    text = page.read_text(encoding="utf-8")
    return re.sub(r"(^\|.*\n)+", lambda _: table, text, count=1, flags=re.MULTILINE)


def finding_page(name: str) -> str:
    """Return a finding's page. It ends with the anomaly of its saved run, and the command that repeats the run."""
    run = load(FOUND / name)
    measured, finding = judged(run)
    description = "\n".join([*story(finding, room=9), *list(_faults(measured, finding))[-6:]])
    text = (FOUND / f"{name}.md").read_text(encoding="utf-8").partition(SAVED_RUN_HEADING)[0]
    return (
        f"{text}{SAVED_RUN_HEADING}\n<!-- Written by scripts/pages.py. -->\n"
        "Crosswind's repository has the recorded history of this failure."
        f" To check that history yourself, run `crosswind judge docs/found/{name}`.\n"
        f"\n```text\n{description}\n```\n"
        "\nThis command repeats the run. Timing differs, so it may take several tries.\n"
        f"\n    {run.meta['command']}\n"
    )


def _faults(measured: Measured, finding: RunFinding) -> Iterator[str]:
    """Describe the faults that had ended when the error showed."""
    for fault in measured.faults:
        if fault.healed_ns is not None and fault.healed_ns <= (finding.time_ns or fault.healed_ns):
            until = measured.at(fault.healed_ns)
            yield f"before: {fault.summary}, from {measured.at(fault.inject_ns)} to {until}"


def workloads_page() -> str:
    """Return the page with its first table as it should be."""
    rows = [
        f"| `{name}` | {workload.use} | {workload.finds} | {workload.proves} |\n"
        for name, workload in WORKLOADS.items()
    ]
    table = "| `--workload` | for | finds | a PASS means |\n|---|---|---|---|\n" + "".join(rows)
    return _with_first_table(DOCS / "reference/workloads.md", table)


def faults_table() -> str:
    """Return the table of faults and backends. Faults that the same backends support share a row."""
    rows: dict[tuple[str, ...], list[str]] = {}
    for name in NEMESES:
        cells = tuple(_support(backend, name) for backend in WAYS)
        if any(cells):
            rows.setdefault(cells, []).append(f"`{name}`")
    lines = [["fault", *(HEADINGS[backend] for backend in WAYS)], ["---"] * (1 + len(WAYS))]
    lines += [[" ".join(names), *cells] for cells, names in rows.items()]
    return "".join(f"| {' | '.join(line)} |\n" for line in lines)


def _support(backend: str, fault_name: str) -> str:
    """Return the table's cell: what a system needs for the fault on this backend, or "" if nothing helps."""
    systems = {"yes": Least, "with `leads`": Led, "with `state`": Compared, "with methods": Most}
    for cell, system in systems.items():
        if fault_name in faults(backend, system):
            return cell
    return ""


def faults_page() -> str:
    """Return the page with its table of backends as it should be."""
    text = (DOCS / "reference/faults.md").read_text(encoding="utf-8")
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
    parser.add_argument("--rule-picture", type=Path, metavar="RUN")
    options = parser.parse_args()
    if options.picture:
        print(draw(options.picture))
    elif options.rule_picture:
        print(draw_rule(options.rule_picture))
    elif options.add:
        print(add(Path(options.add[0]), options.add[1]), "is for you to write")
    else:
        for name, page in PAGES.items():
            (DOCS / name).write_text(page(), encoding="utf-8")


PAGES: dict[str, Callable[[], str]] = {
    page.relative_to(DOCS).as_posix(): partial(page_with_tables, page)
    for page in sorted(DOCS.rglob("*.md"))
    if MARKER.search(page.read_text(encoding="utf-8"))
}
PAGES |= {
    "found/found.md": found_page,
    "reference/workloads.md": workloads_page,
    "reference/faults.md": faults_page,
} | {
    f"found/{run.parent.name}.md": partial(finding_page, run.parent.name)
    for run in sorted(FOUND.glob("*/run.json"))
    if run.parent.with_suffix(".md").exists()
}

if __name__ == "__main__":
    main()
