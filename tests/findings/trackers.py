"""Reproduces defects of django-helpdesk and Gitea without Crosswind, by parallel requests and triggers.

HELPDESK_PYTHON=PYTHON GITEA=PROGRAM pytest -n 0 -s tests/findings/trackers.py

The Python needs django-helpdesk and psycopg. Each test passes if its defect shows.
"""

import base64
import os
import subprocess
from functools import partial

import pytest

from benchmarks.stress import plain_app
from tests.findings.applications import Site, path_from, shows

SETTINGS = """
import os
SECRET_KEY, DEBUG, SITE_ID, ROOT_URLCONF, STATIC_URL = "test", True, 1, "trial_urls", "/static/"
LOGIN_URL = "/login/"
APPS = "admin auth contenttypes sessions sites messages staticfiles humanize"
INSTALLED_APPS = [*(f"django.contrib.{it}" for it in APPS.split()), "rest_framework", "helpdesk"]
MIDDLEWARE = [
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.middleware.csrf.CsrfViewMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
    "django.contrib.messages.middleware.MessageMiddleware",
]
OPTIONS = {"context_processors": [
    "django.template.context_processors.request",
    "django.contrib.auth.context_processors.auth",
    "django.contrib.messages.context_processors.messages",
]}
TEMPLATES = [{"BACKEND": "django.template.backends.django.DjangoTemplates", "APP_DIRS": True, "OPTIONS": OPTIONS}]
DB = {"NAME": "postgres", "USER": "postgres", "HOST": "127.0.0.1", "PORT": os.environ["DB_PORT"]}
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", **DB}}
EMAIL_BACKEND, HELPDESK_TEAMS_MODE_ENABLED = "django.core.mail.backends.dummy.EmailBackend", False
"""
URLS = """
from django.contrib import admin
from django.urls import include, path
urlpatterns = [path("admin/", admin.site.urls), path("", include("helpdesk.urls"))]
"""
SEED = "User.objects.create_superuser('ann', password='secret123'); Queue.objects.create(title='Help', slug='help')"
TICKET = {"queue": 1, "title": "Printer", "priority": 3}
INI = """
RUN_USER = {user}
[server]
HTTP_ADDR = {web.host}
HTTP_PORT = {web.port}
DISABLE_SSH = true
OFFLINE_MODE = true
[database]
DB_TYPE = postgres
HOST = {db}
NAME = postgres
USER = postgres
[security]
INSTALL_LOCK = true
[oauth2]
ENABLED = false
[cron.update_checker]
ENABLED = false
"""


@pytest.fixture(scope="module")
def desk():
    django = [path_from("HELPDESK_PYTHON"), "-m", "django"]
    with plain_app() as app:
        (app.directory / "trial_settings.py").write_text(SETTINGS)
        (app.directory / "trial_urls.py").write_text(URLS)
        env = {"DB_PORT": str(app.address("db").port), "DJANGO_SETTINGS_MODULE": "trial_settings"}
        for command in (["migrate", "-v0"], ["shell", "-c", SEED]):
            subprocess.run([*django, *command], env=env, cwd=app.directory, check=True)
        app.start([*django, "runserver", "--noreload", app.address("web")], env)
        site = Site(app, {})
        with site.db:
            site.call("/login/")
            site.submit("/login/?next=/tickets/submit/", username="ann", password="secret123")
            yield site


def submit(desk):
    return desk.submit("/tickets/submit/", body="It jams", **TICKET)


def new_ticket(desk):
    desk.db.execute("truncate helpdesk_ticket cascade")
    assert submit(desk) == 200
    return f"/tickets/{desk.value('select id from helpdesk_ticket')}"


def test_a_failed_submission_leaves_half_a_ticket(desk):
    desk.db.execute("truncate helpdesk_ticket cascade")
    with desk.failing("insert", "helpdesk_followup"):
        assert submit(desk) == 500
    assert submit(desk) == 200
    assert desk.value("select count(*) from helpdesk_ticket") == 2
    assert desk.value("select count(*) from helpdesk_followup") == 1


def test_a_change_of_status_is_missing_from_the_history(desk):
    resolve = partial(desk.submit, f"{new_ticket(desk)}/update/", comment="Fixed", new_status=3, **TICKET)
    with desk.failing("insert", "helpdesk_followup"):
        assert resolve() == 500
    assert resolve() == 200
    assert desk.value("select status from helpdesk_ticket") == 3
    assert desk.value("select count(*) from helpdesk_ticketchange") == 0


def test_an_address_is_added_twice(desk):
    add = partial(desk.submit, f"{new_ticket(desk)}/cc/add/", email="eve@example.org")

    def race():
        desk.db.execute("delete from helpdesk_ticketcc")
        desk.app.together(add, add)
        return desk.value("select count(*) from helpdesk_ticketcc") == 2

    assert shows(race, 15)


def test_a_comment_erases_a_resolution(desk):
    def race():
        update = partial(desk.submit, f"{new_ticket(desk)}/update/", **TICKET)
        both = partial(update, comment="Fixed", new_status=3), partial(update, comment="On it", new_status=1)
        is_acknowledged = desk.app.together(*both) == [200, 200]
        return is_acknowledged and desk.value("select resolution from helpdesk_ticket") != "Fixed"

    assert shows(race, 15)


def test_an_acknowledged_comment_is_missing_from_the_feed():
    program = path_from("GITEA")
    user = "nobody" if os.geteuid() == 0 else None  # Gitea refuses to run as root
    with plain_app() as app:
        ini = app.directory / "app.ini"
        env = {"HOME": str(app.directory)}
        ini.write_text(INI.format(user=app.directory.owner(), web=app.address("web"), db=app.address("db")))
        os.chown(ini, app.directory.stat().st_uid, -1)
        gitea = [program, "-w", app.directory, "-c", ini]
        account = "--username ann --password secret123 --email ann@example.org --must-change-password=false"
        for command in ("migrate", f"admin user create {account}"):
            subprocess.run(
                [*gitea, *command.split()], env=os.environ | env, cwd=app.directory, user=user, check=True
            )
        app.start([*gitea, "web"], env, user)
        login = base64.b64encode(b"ann:secret123").decode()
        site = Site(app, {"Authorization": f"Basic {login}", "Content-Type": "application/json"})
        with site.db:
            issues = "/api/v1/repos/ann/demo/issues"
            assert site.call("/api/v1/user/repos", {"name": "demo"}) == 201
            assert site.call(issues, {"title": "It breaks"}) == 201
            with site.failing("insert", "action"):
                assert site.call(f"{issues}/1/comments", {"body": "first"}) == 201
            assert site.call(f"{issues}/1/comments", {"body": "second"}) == 201
            assert site.value("select count(*) from comment") == 2
            assert site.value("select array_agg(content) from action where comment_id > 0") == ["1|second"]
