"""Finds the bugs of the examples from their app.toml files, and passes their repairs."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.applications.appfile.test_command import run

pytestmark = pytest.mark.systems
EXAMPLES = Path(__file__).parents[3] / "examples"
# {file: the arguments of `crosswind explore`, and the names of its findings}
BUGS = {
    "payments/app.toml": ("pay --faults lose-reply", "acknowledged:pay:charges:doubled"),
    "shop/app.toml": ("pay --faults lose-reply", "acknowledged:pay:db:charges:doubled"),
    "races/coupons.toml": ("redeem+redeem", "serial:redeem+redeem:replies"),
    "races/tags.toml": ("tag+tag", "serial:tag+tag:tags_tag"),
    "races/seats.toml": ("book+book", "serial:book+book:replies"),
    "races/cache.toml": ("read+change", "serial:read+change:redis:tea"),
    "races/stock.toml": ("sell+sell", "serial:sell+sell:stock"),
    "races/job.toml": ("sign_up+sign_up", "serial:sign_up+sign_up:mails"),
}
FILES = [pytest.param(it, marks=[pytest.mark.long] if re.search("tags|shop|job", it) else []) for it in BUGS]
# A pass tries every case, so it takes longer than a finding. The gate runs one under faults and one in races.
REPAIRS = [
    pytest.param(file, marks=[] if re.search("payments|stock", file) else [pytest.mark.long]) for file in BUGS
]


def explore(file, arguments, directory, **env):
    """Return the exit code, and the names of the findings."""
    for program in ("curl", "psql", "redis-server", "node", "mysql"):
        if not shutil.which(program):
            pytest.skip(f"needs {program}")
    command = [sys.executable, "-m", "crosswind", "explore", EXAMPLES / file, "-v", *arguments]
    done = subprocess.run(
        command, cwd=directory, env=os.environ | env, capture_output=True, text=True, check=False
    )
    print(done.stdout, done.stderr)
    return done.returncode, re.findall(r"Name: +(.*)", done.stdout)


@pytest.mark.parametrize("file", FILES)
def test_the_bug_is_found(file, tmp_path):
    arguments, name = BUGS[file]
    assert explore(file, [*arguments.split(), "--fail-fast"], tmp_path) == (1, [name])


@pytest.mark.parametrize("file", REPAIRS)
def test_its_repair_passes(file, tmp_path):
    budget = ["--budget", "10s"] if "job" in file else []  # a worker has many orders
    assert explore(file, [*BUGS[file][0].split(), *budget], tmp_path, FIXED="True") == (0, [])


@pytest.mark.long
def test_celery_loses_a_job(tmp_path):
    arguments = ["order", "--faults", "lose-reply", "--only", "BRPOP -> ok"]
    code, [name] = explore("celery_jobs/app.toml", arguments, tmp_path)
    assert code == 1
    assert re.fullmatch("acknowledged:order:redis:celery-task-meta.*:missing", name)


@pytest.mark.long
def test_the_help_desk_has_the_first_screen_of_the_manual(tmp_path):
    page = (EXAMPLES.parent / "docs/application/triage.md").read_text(encoding="utf-8")
    command, shown = re.search(r"^\$ (.*)\n…\n((?s:.*?))    Repeat", page, re.MULTILINE).groups()
    shutil.copytree(EXAMPLES / "helpdesk", tmp_path, dirs_exist_ok=True)
    code, output = run(f"COLUMNS=110 {command}", tmp_path)
    assert code == 1, output
    assert shown in output, output
    assert "FAIL  5 findings with 4 causes" in output, output
