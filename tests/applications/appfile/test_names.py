"""Names keep the fixed words of a route, and the names of earlier releases still match."""

import pytest

from crosswind import Rules
from crosswind.applications.judgement.comparing.comparison import Comparison
from crosswind.applications.judgement.comparing.findings import finding_of
from crosswind.applications.judgement.search.accepting import close_baseline
from crosswind.applications.judgement.search.case_facts import note_case
from crosswind.applications.results.finding import Rule
from crosswind.applications.results.result import Outcome, Trial
from crosswind.applications.stores import Change
from tests.applications.appfile.test_cases import ROW, cases_of, sent, singles
from tests.applications.judgement.test_judgement_baseline import explored

USER = Change("users", "1", {"name": "admin", "link": "abc7", "status": "draft"}, None)


@pytest.mark.parametrize(
    ("path", "name", "previous_name"),
    [
        ("/oauth2/token", "/oauth2/token", "/*/token"),
        ("/api/admin", "/api/admin", "/api/*"),
        ("/api/v1/admin/users/admin", "/api/v1/admin/users/*", "/api/v1/*/users/*"),
        ("/users/7/2fa", "/users/*/2fa", "/users/*/*"),
        ("/posts/7/draft", "/posts/*/draft", "/posts/*/*"),
        ("/token/refresh", "/token/refresh", "/token/*"),
        ("/token/swordfish", "/token/*", "/token/*"),
        ("/users/user1", "/users/*", "/users/*"),
        ("/abc7", "/*", "/*"),
        ("/a/b/c/d/e/f/g/7/on", "/a/b/c/d/e/f/g/*/on", "/a/b/c/d/e/f/g/*"),
    ],
)
def test_a_name_has_the_fixed_words_and_no_id(path, name, previous_name):
    request = sent(f"POST {path}", USER)
    assert list(singles(cases_of(request))) == [f"POST {name}"]
    [race] = cases_of(request, wanted=[f"POST {previous_name}+POST {previous_name}, after one run"])
    assert race.title == f"POST {name}+POST {name}, after one run"


def test_no_request_takes_over_the_previous_name_of_another():
    cases = cases_of(sent("POST /api/admin", USER), sent("POST /api/7", ROW))
    assert set(singles(cases)) == {"POST /api/admin", "POST /api/* #2"}


@pytest.mark.slow
@pytest.mark.parametrize(("route", "exit_code"), [("/*/token", 0), ("/oauth2/token", 0), ("/*/other", 1)])
@pytest.mark.parametrize("where", ["only", "entry", "known", "known with its entry"])
def test_a_stored_name_still_accepts_its_finding(where, route, exit_code, tmp_path):
    name = f"atomic:POST {route}:votes"
    file = tmp_path / "baseline.toml"
    file.write_text({"only": f'["votes:doubled"]\nonly = ["{name}"]', "entry": f'["{name}"]'}.get(where, ""))
    known = {"known": [name], "known with its entry": [f"{name} votes:doubled"]}.get(where, [])
    [case] = cases_of(sent("POST /oauth2/token", ROW), wanted=["POST /oauth2/token"])
    match = Comparison(Rules(), ()).match((ROW, ROW), (ROW,))
    finding = finding_of(Rule.ATOMIC, case, "", match, list(match.differences))

    result = explored(baseline=file)
    note_case(result, case, [], [])
    result.add(Trial(None, Outcome.FAIL, case=case.title, finding=finding), "", known)
    close_baseline(result, Rules(baseline=file))
    assert result.exit_code == exit_code
    assert exit_code or not result.unmet
