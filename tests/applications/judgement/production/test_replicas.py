"""The gym in containers, from a Compose file that has two replicas of it."""

import json
import re
import shlex
import shutil
from pathlib import Path

import pytest

from tests.applications.appfile.test_command import run
from tests.applications.judgement.production.test_gym import GOLD, ORDER
from tests.systems.compose.images import stand_in

pytestmark = [pytest.mark.long, pytest.mark.docker(images=False)]

ENTER = "curl -sS -X POST $URL/enter"
MEMBER = "curl -sS $URL/member"


def explore_replicas(folder, script, settings="", arguments="", **env):
    gym = {
        "image": stand_in("python"),
        "volumes": [".:/app"],
        "environment": {"DB_URL": "postgresql://postgres:secret@db", "HOST": "", "PORT": "8000", **env},
    }
    services = {
        "db": {
            "image": stand_in("postgres"),
            "environment": {"POSTGRES_PASSWORD": "secret"},
            "healthcheck": {"test": "pg_isready -h 127.0.0.1", "interval": "1s", "retries": 120},
        },
        "migrate": {
            **gym,
            "command": "python3 /app/gym.py setup",
            "depends_on": {"db": {"condition": "service_healthy"}},
        },
        "api": {
            **gym,
            "command": "python3 /app/gym.py serve",
            "depends_on": {"migrate": {"condition": "service_completed_successfully"}},
            "ports": ["127.0.0.1::8000"],
            "deploy": {"replicas": 2},
        },
    }
    (folder / "compose.yml").write_text(json.dumps({"services": services}))
    (folder / "app.toml").write_text(f'compose = "compose.yml"\nbaseline = "accepted.toml"\n{settings}')
    shutil.copy(Path(__file__).with_name("gym.py"), folder)
    code, output = run(
        f"crosswind explore app.toml {arguments} --faults race -v -- {shlex.quote(script)}", folder
    )
    print(output)
    return code, output


def rules_in(output):
    return set(re.findall(r"Name: +(\w+)", output))


def test_what_only_a_second_replica_shows_is_put_up_for_review(tmp_path):
    code, output = explore_replicas(tmp_path, f"{ENTER}; {GOLD}; {MEMBER}")
    assert code == 0
    assert rules_in(output) == {"serial", "instances"}
    assert "replicas = true" in output


def test_the_line_makes_it_fail(tmp_path):
    code, output = explore_replicas(tmp_path, ENTER, "replicas = true", "'POST /enter+POST /enter' -x")
    assert code == 1
    assert rules_in(output) == {"serial"}


def test_a_timer_races_its_copy_in_the_other_container(tmp_path):
    code, output = explore_replicas(tmp_path, ORDER, "replicas = true", "timers -x", TIMER="1")
    assert code == 1
    assert rules_in(output) == {"timer"}


def test_the_twin_passes(tmp_path):
    _, output = explore_replicas(tmp_path, f"{ENTER}; {MEMBER}", FIXED="1")
    assert "POST /enter+POST /enter, on two instances: " in output
    assert output.splitlines()[-1].startswith("PASS")
