"""A run of the orchestrator replaces none of the user's settings silently. No test here needs Docker."""

import asyncio
import re
from unittest.mock import AsyncMock

import pytest

import crosswind
from compose.settings import parse_env
from crosswind.clusters.errors import ClusterError
from crosswind.clusters.orchestrator import compose
from crosswind.clusters.orchestrator.docker import DockerCluster
from crosswind.clusters.orchestrator.user_settings import DEFAULTS, changed_settings
from crosswind.harness.adapters.unused_settings import check_settings
from crosswind.harness.cli import main
from crosswind.harness.errors import PlanError
from crosswind.harness.planning.plan import Plan
from crosswind.harness.plugin.options import plans

EXAMPLE = compose.FILE.with_name(".env.example").read_text()
RUN = ("--workload=register", "--nemesis=none", "--seed=1", "--time-limit=3")


@pytest.fixture(autouse=True)
def env_file(tmp_path, monkeypatch):
    """Return the .env of an empty clone."""
    monkeypatch.setattr(compose, "FILE", tmp_path / "compose" / "docker-compose.yml")
    compose.FILE.parent.mkdir()
    compose.FILE.touch()
    monkeypatch.chdir(tmp_path)
    for name in DEFAULTS:
        monkeypatch.delenv(name, raising=False)
    return tmp_path / ".env"


def notes(cluster, **options):
    return check_settings([Plan("append", ("none",), 1, cluster, **options)])


def test_each_variable_of_the_example_is_checked_or_cannot_change_a_result():
    harmless = r".*_(PORT|IMAGE)|MINIO_ROOT_.*|SUBNET|NAME_PREFIX|OWNER|CLUSTER_ID|EVENT_LOG|LOG_LEVEL"
    example = parse_env(EXAMPLE)
    assert {name: example[name] for name in example if not re.fullmatch(harmless, name)} == DEFAULTS


def test_a_copy_of_the_example_changes_nothing(env_file):
    env_file.write_text(EXAMPLE)
    assert notes("docker") == []


@pytest.mark.parametrize(
    "line", ["CP_COMMAND=/cp -v # mine", "export CP_COMMAND = '/cp -v'\r", '\ufeffCP_COMMAND="/cp -v" # mine']
)
def test_the_file_at_the_root_overrides_the_other(env_file, line):
    compose.FILE.with_name(".env").write_text("CP_COMMAND=/old\nJITTER_MS=3")
    env_file.write_text(f"{line}\n# CP_COMMAND=/other\n")
    assert list(map(str, changed_settings().values())) == [
        "CP_COMMAND='/cp -v' in .env",
        "JITTER_MS='3' in compose/.env",
    ]


@pytest.mark.parametrize("cluster", ["docker", "local", "simulator"])
def test_another_program_is_refused_until_the_variable_is_emptied(env_file, monkeypatch, cluster):
    env_file.write_text("CP_COMMAND=/cp")
    with pytest.raises(PlanError, match=r"own nodes instead.*put `CP_COMMAND=` before"):
        notes(cluster)
    monkeypatch.setenv("CP_COMMAND", "")
    assert notes(cluster) == []


def test_the_function_run_refuses_it_too(env_file):
    env_file.write_text("CP_COMMAND=/cp")
    with pytest.raises(PlanError, match="CP_COMMAND"):
        crosswind.run("orchestrator", workload="append", nemesis="none", cluster="simulator")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "field", "value"),
    [
        ("CP_COMMAND=python -m crosswind.system.orchestrator.mutants any-log", "mutant", "any-log"),
        ("CROSS_CLOUD_LATENCY_MS=120", "round_trip_ms", "120"),
        ("AZURE_LATENCY_MS=80", "round_trip_ms", "aws-gcp:50+aws-azure:80+gcp-azure:80"),
        ("CROSS_CLOUD_LATENCY_MS=900", "attach", True),
        ("RAFT_SNAPSHOT_ENTRIES=9", "snapshot_entries", 9),
        ("RAFT_HEARTBEAT_MS=50", "attach", True),
    ],
)
def test_the_flag_in_a_refusal_gives_a_run_with_the_setting(env_file, pytester, line, field, value):
    env_file.write_text(line)
    with pytest.raises(PlanError) as refusal:
        notes("docker")
    flag = re.findall(r"--[^\s;,]+", str(refusal.value))[-1]
    [plan] = plans(pytester.parseconfig(*RUN, "--cluster=docker", flag), 1)
    assert getattr(plan, field) == value
    assert check_settings([plan]) == []


def test_only_local_processes_inherit_a_timer_and_only_from_the_environment(env_file, monkeypatch):
    env_file.write_text("RAFT_HEARTBEAT_MS=50")
    assert "in .env: local runs do not use it" in notes("local")[0]
    monkeypatch.setenv("RAFT_HEARTBEAT_MS", "50")
    assert notes("local") == []
    assert "in the environment: simulator runs do not use it" in notes("simulator")[0]


def test_a_limit_is_named_only_for_containers(env_file):
    env_file.write_text("WORKER_MEMORY=1g")
    assert "WORKER_MEMORY" in notes("docker")[0]
    assert notes("local") == []


def test_a_variable_that_no_node_gets_does_not_cost_the_default_tests_their_snapshots(pytester, monkeypatch):
    monkeypatch.setenv("RAFT_SNAPSHOT_ENTRIES", "9")
    default_plans = plans(pytester.parseconfig("-m", "nemesis", "--cluster=simulator"), 1)
    assert all(plan.snapshot_entries for plan in default_plans)


def test_attaching_to_our_nodes_is_refused_before_their_data_is_deleted(env_file, tmp_path, monkeypatch):
    env_file.write_text("CP_COMMAND=/cp")
    monkeypatch.setattr(compose, "add_clients", AsyncMock())
    cluster = DockerCluster(1, data_dir=tmp_path, attach=True)
    deployment = AsyncMock()
    deployment.engine.services.return_value = {name: name for name in cluster._container_names}
    deployment.engine.variable.return_value = DEFAULTS["CP_COMMAND"]
    with pytest.raises(ClusterError, match="make sim-down sim-up"):
        asyncio.run(cluster._take_over(deployment))
    deployment.engine.wipe.assert_not_called()

    deployment.engine.variable.return_value = "/cp"
    asyncio.run(cluster._take_over(deployment))


@pytest.mark.slow
def test_pytest_refuses_in_one_line_whose_remedy_tests_the_users_program(pytester, monkeypatch):
    monkeypatch.setenv("CP_COMMAND", "/cp")
    monkeypatch.setenv("DOCKER_HOST", f"unix://{pytester.path}/absent.sock")
    refused = pytester.runpytest_subprocess("--cluster=docker")
    assert refused.ret == pytest.ExitCode.USAGE_ERROR
    [line] = filter(None, refused.errlines)

    new, run, _ = re.findall(r"`(.*?)`", line)
    assert main(new.split()[1:]) == 0
    done = pytester.runpytest_subprocess(*run.split()[1:], *RUN, "--nodes=1")
    done.assert_outcomes(passed=1)


@pytest.mark.slow
def test_a_pass_names_the_setting_that_it_has_left_out(pytester, monkeypatch):
    monkeypatch.setenv("CROSS_CLOUD_LATENCY_MS", "120")
    done = pytester.runpytest_subprocess(*RUN, "--cluster=simulator")
    done.assert_outcomes(passed=1)
    done.stdout.fnmatch_lines(["Left out CROSS_CLOUD_LATENCY_MS='120' in *, add --round-trip-ms=120"])
