"""Races that need the right partner or the right start, each on a broken service and its correct twin."""

import re
from pathlib import Path

import pytest

from tests.applications.appfile.test_command import run

pytestmark = pytest.mark.systems

CLUB = f"""
roles.db = "postgres"
roles.api = {{ port = 18000, run = "$PYTHON {Path(__file__).with_name("club.py")}" }}
commands.sit = "curl -sX POST $URL/seats/2"
"""


def posts(paths, first=""):
    return f"-- '{first}for it in {paths}; do curl -sX POST $URL/$it; done'"


RACES = {
    "lost update": f"'POST /profile/*+POST /profile/*, examples 1 and 2' {posts('profile/1 profile/2')}",
    "second user": f"'POST /chair/*+POST /chair/*, examples 1 and 2' {posts('login/1 chair/1 login/2 chair/2')}",
    "write skew": f"'POST /leave+POST /borrow' {posts('borrow leave')}",
    "limit of a pair": f"'POST /borrow+POST /shrink, at the limit' {posts('borrow shrink')}",
    "limit of two": "sit+sit",
    "limit of five": posts("seats/5"),
    "get or create": posts("tags/1", "curl -s $URL/tags/1; "),
}


@pytest.mark.parametrize("is_fixed", [False, pytest.param(True, marks=pytest.mark.long)])
@pytest.mark.parametrize(
    "race",
    [pytest.param(it, marks=() if it == "second user" else pytest.mark.long) for it in RACES],
)
def test_a_race_is_found_and_repeated(race, is_fixed, tmp_path):
    (tmp_path / "app.toml").write_text(CLUB)
    names, dashes, script = RACES[race].partition("-- ")
    line = f"FIXED={'yes' if is_fixed else 'no'} crosswind explore app.toml {names} --faults=race -x {dashes}{script}"
    code, output = run(line, tmp_path)
    assert (code, "serial:" in output, "\nPASS" in output) == (int(not is_fixed), not is_fixed, is_fixed), (
        output
    )
    if not is_fixed:
        code, output = run(re.search("Repeat: (.*)", output)[1], tmp_path)
        assert code == 1, output
        assert "1 finding in 1 " in output, output


@pytest.mark.long
def test_a_race_may_use_a_later_example_than_the_one_that_names_it(tmp_path):
    (tmp_path / "app.toml").write_text(CLUB)
    race = "'POST /tags/*+POST /login/*'"
    script = posts("tags/1 tags/2 login/2")
    code, output = run(f"FIXED=yes crosswind explore app.toml {race} {script}", tmp_path)
    assert code == 0, output
    assert "it changes logins, tags" in output, output


@pytest.mark.long
def test_odd_bytes_early_hints_and_calls_to_its_own_address_are_recorded_and_replayed(tmp_path):
    (tmp_path / "app.toml").write_text(f'prepare = "$PYTHON use.py"\n{CLUB}')
    (tmp_path / "use.py").write_text(r"""
import os, socket
def send(text):
    link = socket.create_connection(os.environ["URL"][7:].split(":"))
    link.sendall(text.encode())
    return link.makefile("rb").read()
reply = send("POST /relay?\xf8 HTTP/1.1\r\nHost: club\r\nOdd: a\0b\r\n\r\n")
assert b" 200 OK" in reply and b"Odd: a\0b" in reply, reply
if "second" in os.sys.argv:
    assert b" 400 " in send("\x16\x03\x01")
    assert b" 400 " in send("POST /a HTTP/1.1\r\nContent-Length: -1\r\n\r\n")
    assert b" 413 " in send("POST /b HTTP/1.1\r\nContent-Length: 9999999999\r\n\r\n")
""")
    code, output = run("crosswind explore app.toml --faults=race -- python use.py second", tmp_path)
    assert code == 0, output
    assert "recorded 3 requests, of which 1 wrote" in output, output
    assert "it changes logins" in output, output
    assert "POST /b, not recorded" in output, output
