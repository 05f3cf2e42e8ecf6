"""The keys and flags for what production adds."""

import re
from pathlib import Path

import pytest

from crosswind.applications.appfile.file import ServiceRole, read
from crosswind.applications.appfile.histories import CommandHistory, seems_delivered
from crosswind.applications.appfile.instances import second_ports, with_instances
from crosswind.applications.appfile.production import Production
from crosswind.applications.appfile.replay import Request
from crosswind.applications.judgement.actions import Action
from crosswind.applications.report.for_ci import by_status
from crosswind.applications.results.baseline import Baseline
from crosswind.applications.results.finding import Finding, Guess, Part, Rule
from crosswind.applications.results.judgement import Judgement
from crosswind.applications.results.result import Outcome, Trial
from crosswind.clusters.container import compose_services
from crosswind.harness.errors import PlanError


@pytest.fixture
def file_with(tmp_path):
    def write(text):
        (tmp_path / "app.toml").write_text(f'roles.web = {{ port = 8000, run = "serve" }}\n{text}')
        return read(tmp_path / "app.toml")

    return write


def test_the_examples_of_the_manual_are_valid(file_with):
    page = (Path(__file__).parents[4] / "docs/application/production.md").read_text()
    for file in map(file_with, re.findall(r"```toml\n(.*?)```", page, re.DOTALL)):
        assert file.deliveries or file.any_order or file.doubled or file.timers or file.tasks


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("deliveries = true", "deliveries: expected a list"),
        ("any_order = true", "needs requests in `deliveries`"),
        ("timers = -1", "timers: expected true"),
        ("tasks.a = 1", "tasks.a: expected a shell command"),
        ('tasks.a = "x"\ncommands.a = "x"', "a command has this name too"),
        ('[commands]\ndeliveries = ["a"]', "move it above"),
        ('roles.jobs = { run = "x", instances = 3 }', "instances: expected 1 or 2"),
        ("replicas = true", "only with a Compose file"),
        ("instances = 2", r"roles\.NAME"),
        ('deliveries = ["hok"]', "choose from: hook"),
        ('any_order = ["hook"]', "an order needs two"),
    ],
)
def test_a_wrong_setting_gets_its_remedy(file_with, text, message):
    with pytest.raises(PlanError, match=message):
        Production(file_with(text), []).extend(CommandHistory({Action("hook", None): ""}), [])


def test_a_command_may_still_have_the_name_of_a_new_key(file_with):
    assert file_with('commands.tasks = "curl $URL/tasks"').commands.keys() == {"tasks"}


def test_a_variable_may_still_have_the_name_of_a_new_key(file_with):
    assert file_with("env.replicas = 2").services["web"].env == {"replicas": "2"}


def test_the_flag_accepts_the_replicas_that_a_compose_file_has():
    services = {"web": {"image": "shop", "deploy": {"replicas": 3}}, "mail": {"image": "mailpit"}}
    stack = compose_services.stack_of({"name": "mine", "services": services}, images=lambda _: {})
    assert compose_services.with_instances(stack, 2).services["web"].count == 3


def test_the_flag_spares_a_service_that_runs_once(file_with):
    file = file_with('roles.beat = { run = "beat", instances = 1 }')
    assert with_instances(file, 2).doubled == ["web"]


def test_the_flag_doubles_what_a_compose_file_builds():
    services = {
        "web": {"build": {"context": "/app"}},
        "beat": {"build": {"context": "/app"}, "deploy": {"replicas": 1}},
        "mail": {"image": "mailpit"},
        "db": {"image": "postgres:16"},
    }
    stack = compose_services.stack_of({"name": "mine", "services": services}, images=lambda _: {})
    doubled = compose_services.with_instances(stack, 2).services
    assert [name for name, service in doubled.items() if service.count == 2] == ["web"]


@pytest.mark.parametrize(("run", "is_kept"), [("serve $HOST:$PORT", False), ("serve $HOST:8000", True)])
def test_a_second_instance_gets_another_port_unless_the_number_is_spelled_out(run, is_kept):
    ports = {"main": 8000}
    assert (second_ports(ServiceRole(run, 8000), ports, [8000]) == ports) is is_kept


@pytest.mark.parametrize(
    ("header", "is_delivery"),
    [
        ("Idempotency-Key", True),
        ("Stripe-Signature", True),
        ("X-GitHub-Delivery", True),
        ("svix-id", True),
        ("X-Request-Id", False),
        ("Authorization", False),
    ],
)
def test_headers_suggest_a_delivery(header, is_delivery):
    assert seems_delivered(Request("api", "POST", "/", [(header, "1")], b"")) is is_delivery


@pytest.mark.parametrize(("is_unasked", "status"), [(True, "review"), (False, "new")])
def test_only_a_declared_delivery_fails_a_baseline(is_unasked, status):
    result = Judgement("api", "app.toml", False, "", 0, False, accepted=Baseline("accepted.toml"))
    part = Part("redelivery:hook:log", "log:doubled", "twice", guess=Guess("a log", is_general=False))
    finding = Finding(Rule.REDELIVERY, "hook", "twice", ["log"], parts=[part], is_unasked=is_unasked)
    result.add(Trial(None, Outcome.FAIL, finding=finding, variation="hook comes twice"), "", ())
    assert [name for name, causes in by_status(result).items() if causes] == [status]
