"""The files, names of findings and lines of trials that `crosswind explore` of earlier releases left to its users."""

import json
import os
import socket
import subprocess
import sys
import tarfile
import tomllib
from pathlib import Path

import pytest

from crosswind.applications.results.baseline import Baseline
from crosswind.applications.results.result import Point
from crosswind.harness.cli import main
from tests.systems.compose.images import stand_in

pytestmark = pytest.mark.slow


@pytest.fixture
def stored(tmp_path):
    return unpacked("a6a770b", tmp_path)


def unpacked(release, folder):
    with tarfile.open(Path(__file__).with_name(f"{release}.tar.xz")) as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)
        archive.extractall(folder)
    return folder


def explore_again(project, *arguments, code, **env):
    """Explore a project, and expect the stored findings, with all their fields."""
    command = [sys.executable, "-m", "crosswind", "explore", *arguments]
    done = subprocess.run(
        command, cwd=project, env=os.environ | env, capture_output=True, text=True, check=False
    )
    assert done.returncode == code, done.stdout + done.stderr
    [file] = {it.resolve() for it in project.glob("reports/explorations/*/exploration.json")}
    was, now = (json.loads(it.read_text()) for it in (project / "explored/exploration.json", file))
    names = {finding["name"] for finding in was["findings"]}
    assert names == {finding["name"] for finding in now["findings"]}
    assert was.keys() <= now.keys()
    assert was["findings"][0].keys() <= now["findings"][0].keys()
    return names


@pytest.mark.parametrize(
    ("release", "project"),
    [("a6a770b", "shop"), ("a6a770b", "stack"), ("94cec149", "shop"), ("714a9a1c", "shop")],
)
def test_an_exploration_opens(tmp_path, release, project, capsys):
    stored = unpacked(release, tmp_path)
    assert main(["report", "--no-browser", str(stored / project / "explored")]) == 0
    assert capsys.readouterr().out.endswith("explored/report.html\n")


@pytest.mark.systems
def test_known_findings_keep_their_names_and_fail_nothing(stored):
    cases = ("pay", "note", "book", "join", "visit+visit")
    flags = ("--faults=lose-request,lose-reply", "--only=SET|POST /charges")
    names = explore_again(stored / "shop", "app.toml", *cases, *flags, code=0)
    assert names == set(tomllib.loads((stored / "shop/app.toml").read_text())["known"])


@pytest.mark.parametrize("release", ["94cec149", "714a9a1c"])
def test_a_baseline_opens_whole(tmp_path, release):
    path = unpacked(release, tmp_path) / "shop/crosswind-baseline.toml"
    stored_entries = tomllib.loads(path.read_text())
    Baseline.read(path).write()
    assert len(stored_entries) == 5
    assert tomllib.loads(path.read_text()) == stored_entries


@pytest.mark.long
@pytest.mark.systems
@pytest.mark.parametrize("release", ["94cec149", "714a9a1c"])
def test_a_baseline_still_accepts_its_findings(tmp_path, release):
    project = unpacked(release, tmp_path) / "shop"
    # The stored port is also that of the shop of a6a770b, whose test may run at the same time.
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = str(free.getsockname()[1])
    for file in (project / "app.toml", project / "shop.py"):
        file.write_text(file.read_text().replace("18466", port))
    cases = ("pay", "note", "book", "join", "visit+visit")
    flags = ("--faults=lose-request,lose-reply", "--only=SET|POST /charges")
    names = explore_again(project, "app.toml", *cases, *flags, "--baseline=crosswind-baseline.toml", code=0)
    assert len(names) == 5


@pytest.mark.long
@pytest.mark.docker(images=False)
def test_the_line_of_a_trial_repeats_its_finding_in_a_compose_file(stored):
    trials = json.loads((stored / "stack/explored/exploration.json").read_text())["trials"]
    line = next(str(Point(**trial["point"])) for trial in trials if trial["outcome"] == "FAIL")
    env = {f"{name.upper()}_IMAGE": stand_in(name) for name in ("postgres", "redis", "python")}
    with socket.create_server(("127.0.0.1", 0)) as free:
        env |= {"PORT": str(free.getsockname()[1]), "no_proxy": "localhost", "CROSSWIND_TRIAL": line}
    arguments = ("compose.yml", "POST /orders/book", "--faults=lose-reply", "--", "sh", "e2e.sh")
    explore_again(stored / "stack", *arguments, code=1, **env)
