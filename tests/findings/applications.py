"""Reproduces defects of Healthchecks and Miniflux without Crosswind, by parallel requests and triggers.

HEALTHCHECKS=CHECKOUT HEALTHCHECKS_PYTHON=PYTHON MINIFLUX=PROGRAM pytest -n 0 -s tests/findings/applications.py

The Python needs the checkout's requirements.txt and gunicorn. Each test passes if its defect shows.
"""

import base64
import json
import os
import subprocess
import sys
from contextlib import contextmanager
from functools import partial
from http.cookiejar import CookieJar
from urllib import request
from urllib.error import HTTPError
from urllib.parse import urlencode

import psycopg
import pytest

from benchmarks.stress import plain_app

SETTINGS = """
from hc.settings import *
DEBUG = COMPRESS_ENABLED = COMPRESS_OFFLINE = False
ALLOWED_HOSTS, EMAIL_HOST, EMAIL_BACKEND = ["*"], "none", "django.core.mail.backends.dummy.EmailBackend"
"""
SEED = """
from hc.accounts.views import _make_user
user = _make_user("alice@example.org")
user.set_password("password")
user.save()
user.project_set.update(api_key="X" * 32)
"""
FEED = "<rss version='2.0'><channel><title>News</title><item><guid>1</guid><title>One</title></item></channel></rss>"


class Site:
    def __init__(self, app, headers):
        self.app = app
        self.headers = headers
        self.cookies = CookieJar()
        self.db = psycopg.connect(f"postgresql://postgres@{app.address('db')}", autocommit=True)
        app.wait_for("web")
        app.spread_s = 0.01

    def call(self, path, data=None, method=None):
        """Return the status."""
        body = data if data is None or isinstance(data, bytes) else json.dumps(data).encode()
        asked = request.Request(f"http://{self.app.address('web')}{path}", body, self.headers, method=method)
        try:
            with request.build_opener(request.HTTPCookieProcessor(self.cookies)).open(asked) as reply:
                return reply.status
        except HTTPError as error:
            return error.code

    def submit(self, path, **form):
        (token,) = (cookie.value for cookie in self.cookies if cookie.name == "csrftoken")
        return self.call(path, urlencode(form | {"csrfmiddlewaretoken": token}).encode())

    def value(self, query, *values):
        return self.db.execute(query, values).fetchone()[0]

    @contextmanager
    def failing(self, statement, table):
        self.db.execute(f"""
            create function fail() returns trigger language plpgsql as $$ begin raise 'failed'; end $$;
            create trigger fail before {statement} on {table} execute function fail()""")
        yield
        self.db.execute("drop function fail cascade")


def path_from(variable):
    """Return the path that an environment variable gives, or skip the test."""
    return os.environ.get(variable) or pytest.skip(f"{variable} is not set")


def shows(race, tries=40):
    """Repeat a race, and print how often it went wrong."""
    count = sum(bool(race()) for _ in range(tries))
    print(f"{count} of {tries}")
    return count


@pytest.fixture(scope="module")
def healthchecks():
    checkout = path_from("HEALTHCHECKS")
    python = path_from("HEALTHCHECKS_PYTHON")
    with plain_app() as app:
        (app.directory / "trial_settings.py").write_text(SETTINGS)
        env = {"DB": "postgres", "DB_NAME": "postgres", "DB_HOST": "127.0.0.1"}
        env |= {"DB_PORT": str(app.address("db").port), "DJANGO_SETTINGS_MODULE": "trial_settings"}
        env["PYTHONPATH"] = f"{checkout}:{app.directory}"
        for command in (["migrate", "-v0"], ["shell", "-c", SEED]):
            subprocess.run([python, "-m", "django", *command], env=env, check=True)
        app.start([python, "-m", "gunicorn", "--threads=4", "-b", app.address("web"), "hc.wsgi"], env)
        yield app


@pytest.fixture
def hc(healthchecks):
    site = Site(healthchecks, {"X-Api-Key": "X" * 32})
    with site.db:
        site.db.execute("delete from api_tokenbucket")
        site.call("/accounts/signup/csrf/")
        yield site


def log_in(hc):
    hc.submit("/accounts/login/", action="login", email="alice@example.org", password="password")


def new_check(hc):
    hc.db.execute("truncate api_check cascade")
    assert hc.call("/api/v3/checks/", {}) == 201
    return hc.value("select code from api_check")


def test_sign_up_leaves_a_user_without_a_project(hc):
    with hc.failing("insert", "accounts_project"):
        assert hc.submit("/accounts/signup/", identity="bob@example.org") == 500
    assert hc.submit("/accounts/signup/", identity="bob@example.org") == 200
    user = hc.value("select id from auth_user where email = 'bob@example.org'")
    assert hc.value("select count(*) from accounts_project where owner_id = %s", user) == 0


def test_a_failed_pause_records_a_flip(hc):
    code = new_check(hc)
    with hc.failing("update", "api_check"):
        assert hc.call(f"/api/v3/checks/{code}/pause", b"") == 500
    assert hc.value("select status from api_check") == "new"
    assert hc.value("select new_status from api_flip") == "paused"


def test_unique_makes_two_checks(hc):
    def race():
        hc.db.execute("truncate api_check cascade")
        create = partial(hc.call, "/api/v3/checks/", {"name": "backup", "unique": ["name"]})
        return (
            hc.app.together(create, create) == [201, 201] and hc.value("select count(*) from api_check") == 2
        )

    assert shows(race)


@pytest.mark.parametrize("action", ["pause", "name"])
def test_a_pause_or_a_rename_undoes_a_ping(hc, action):
    def race():
        code = new_check(hc)
        change = partial(hc.submit, f"/checks/{code}/{action}/", name="nightly")
        statuses = hc.app.together(change, partial(hc.call, f"/ping/{code}"))
        return statuses == [200, 200] and hc.value("select last_ping is null from api_check")

    log_in(hc)
    assert shows(race)


def test_a_rename_undoes_a_pause(hc):
    def race():
        code = new_check(hc)
        changes = (partial(hc.submit, f"/checks/{code}/{it}/", name="nightly") for it in ("name", "pause"))
        return hc.app.together(*changes) == [200, 200] and hc.value("select status from api_check") == "new"

    log_in(hc)
    assert shows(race)


@pytest.mark.parametrize("action", ["pause", "name"])
def test_a_pause_or_a_rename_brings_a_deleted_check_back(hc, action):
    def race():
        code = new_check(hc)
        change = partial(hc.submit, f"/checks/{code}/{action}/", name="nightly")
        _, deleted = hc.app.together(change, partial(hc.call, f"/api/v3/checks/{code}", method="DELETE"))
        return deleted == 200 and hc.value("select count(*) from api_check")

    log_in(hc)
    hc.app.spread_s = 0.03
    assert shows(race)


def test_an_interrupted_add_leaves_a_check_without_notifications(hc):
    log_in(hc)
    hc.db.execute("truncate api_check cascade")
    project = hc.value("select code from accounts_project where api_key <> ''")
    add = partial(
        hc.submit, f"/projects/{project}/checks/add/", kind="simple", timeout=60, grace=60, tz="UTC"
    )
    with hc.failing("insert", "api_channel_checks"):
        assert add() == 500
    assert add() == 200
    assert [hc.value(f"select count(*) from {it}") for it in ("api_check", "api_channel_checks")] == [2, 1]


@pytest.fixture(scope="module")
def miniflux():
    program = path_from("MINIFLUX")
    with plain_app() as app:
        (app.directory / "feed.xml").write_text(FEED)
        app.start([sys.executable, "-m", "http.server", "-b", "127.0.0.1", app.address("site").port])
        env = {"DATABASE_URL": f"postgres://postgres@{app.address('db')}/postgres?sslmode=disable"}
        env |= {"LISTEN_ADDR": app.address("web"), "ADMIN_USERNAME": "admin", "ADMIN_PASSWORD": "password"}
        env |= dict.fromkeys(("RUN_MIGRATIONS", "CREATE_ADMIN", "FETCHER_ALLOW_PRIVATE_NETWORKS"), 1)
        app.start([program], env)
        app.wait_for("site")
        site = Site(app, {"Authorization": f"Basic {base64.b64encode(b'admin:password').decode()}"})
        with site.db:
            site.call("/v1/api-keys", {"description": "test"})
            site.headers = {"X-Auth-Token": site.value("select token from api_keys")}
            yield site


def test_an_interrupted_subscription_lacks_its_entries(miniflux):
    feed = {"feed_url": f"http://{miniflux.app.address('site')}/feed.xml", "category_id": 1}
    with miniflux.failing("insert", "entries"):
        assert miniflux.call("/v1/feeds", feed) == 500
    assert miniflux.call("/v1/feeds", feed) >= 400
    assert [miniflux.value(f"select count(*) from {it}") for it in ("feeds", "entries")] == [1, 0]
    assert miniflux.call("/v1/feeds/1/refresh", b"", "PUT") == 204
    assert miniflux.value("select count(*) from entries") == 0  # the site has not changed


def test_concurrent_changes_of_settings_lose_one(miniflux):
    """Slow down the update, since the two requests rarely overlap otherwise."""
    miniflux.db.execute("""
        create function slow() returns trigger language plpgsql as $$ begin perform pg_sleep(0.5); return new; end $$;
        create trigger slow before update of theme on users execute function slow()""")
    changes = ({"theme": "dark_serif"}, {"entries_per_page": 7})
    calls = (partial(miniflux.call, "/v1/users/1", it, "PUT") for it in changes)
    assert miniflux.app.together(*calls) == [201, 201]
    assert miniflux.value("select theme <> 'dark_serif' or entries_per_page <> 7 from users")
