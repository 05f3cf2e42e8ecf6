"""Which commands and recorded requests get cases, under which titles, and which of them come first."""

import pytest

from crosswind import Rules
from crosswind.applications.appfile.cases import MAX_EXAMPLES, Chooser
from crosswind.applications.appfile.checks import queries_in
from crosswind.applications.appfile.recorder import Recorded, Recording
from crosswind.applications.appfile.replay import Request
from crosswind.applications.judgement.actions import Action
from crosswind.applications.judgement.cases.pairs import of_commands
from crosswind.applications.results.result import TRIAL_VARIABLE, Message
from crosswind.applications.stores import Change
from crosswind.harness.errors import PlanError
from crosswind.reports.account import Account

ROW = Change("votes", "900", None, {"kind": "down"})


def sent(line, *changes, status="200", statements=("INSERT votes",), text="", protocol=""):
    method, target, body = [*line.split(" ", 2), ""][:3]
    request = Request("api", method, target, (), body.encode())
    replies = [
        Message(0, "api", "db", "reply", it, 0, protocol, False, None, harmless=it.startswith("SELECT"))
        for it in statements
    ]
    return Recorded(
        request, status, None, None, changes, frozenset(statements), text, {}, queries_in(replies)
    )


def cases_of(*requests, wanted=(), account=None):
    recording = Recording(len(requests), list(requests), sessions={"visitors"})
    cases = Chooser(recording, Rules(ignore=["^noise$"]), Account() if account is None else account).cases(
        wanted
    )
    assert len({it.title for it in cases}) == len(cases)
    return cases


def singles(cases):
    return {case.title: case.is_likely for case in cases if len(case.actions) == 1}


@pytest.mark.parametrize(
    ("one", "other", "titles"),
    [
        ("/?action=up&id=4", "/?action=down&id=5", ["/?action=up", "/?action=down"]),
        ("/?r=/v2/tags/7", "/?r=/v2/posts", ["/?r=/v2/tags/*", "/?r=/v2/posts"]),
        ("/ajax op=up", '/ajax {"op": "down"}', ["/ajax?op=up", "/ajax?op=down"]),
        ("/a?up", "/a?down", ["/a?up", "/a?down"]),
        ("/a?token=swordfish", "/a?token=marlin", ["/a", "/a, example 2"]),
        ("/a richtung=auf", "/a richtung=ab", ["/a", "/a, example 2"]),
    ],
)
def test_different_requests_are_told_apart(one, other, titles):
    cases = cases_of(sent(f"POST {one}", ROW), sent(f"POST {other}", ROW))
    assert list(singles(cases)) == [f"POST {it}" for it in titles]
    assert any(case.is_likely and len(set(case.actions)) == 2 for case in cases)


def test_only_the_request_that_a_release_explored_has_its_former_name():
    words = sent("POST /polls", Change("polls", "1", None, {"yes": "up", "no": "down"}))
    requests = words, sent("PUT /polls/1/up", ROW), sent("PUT /polls/1/down", ROW)
    assert {action.name: action.former_names for case in cases_of(*requests) for action in case.actions} == {
        "POST /polls": (),
        "PUT /polls/*/up": ("PUT /polls/*/*",),
        "PUT /polls/*/down": (),
    }
    assert [it.title for it in cases_of(*requests, wanted=["PUT /polls/*/*"])] == ["PUT /polls/*/up"]


def test_only_requests_with_the_same_statements_are_merged_and_the_account_says_so():
    many = [sent(f"POST /a n={it}", ROW) for it in range(20)]
    last = sent("POST /a n=all", ROW), sent("POST /a n=0", ROW, statements=["SELECT votes", "INSERT votes"])
    titles = singles(cases_of(*many, *last, account=(account := Account())))
    assert (titles["POST /a, example 21"], titles["POST /a, example 22"]) == (False, True)
    assert [(it.case, it.size) for it in account] == [("POST /a, its repeats", 21 - MAX_EXAMPLES)]


def test_a_guess_only_postpones_a_request():
    cases = cases_of(
        sent("POST /login", Change("visitors", "a", None, {"ticket": "a"})),
        sent("POST /vote", ROW, status="422"),
        sent("POST /noise", Change("noise", "1", None, {"n": 1})),
        sent("POST /broken", ROW, status="500"),
        account=(account := Account()),
    )
    assert singles(cases) == {"POST /login": False, "POST /vote -> 422": True}
    assert "POST /login+POST /vote -> 422" in [it.title for it in cases]
    assert [it.case for it in account if it.is_gap] == ["POST /broken -> 500, skipped"]


def test_the_best_partner_shares_a_row_or_deletes_the_parent():
    cases = cases_of(
        sent("POST /polls/7/votes", ROW),
        sent("PUT /me/name", Change("users", "1", {"name": "a"}, {"name": "b"})),
        sent("DELETE /polls/7", Change("polls", "7", {"id": 7}, None)),
        sent("PUT /me/town", Change("users", "1", {"town": "a"}, {"town": "b"})),
    )
    pairs = [case for case in cases if len(set(case.actions)) == 2 and not case.variant]
    assert len(pairs) == 6
    assert [pair.title for pair in pairs if pair.is_likely] == [
        "PUT /me/name+PUT /me/town",
        "POST /polls/*/votes+DELETE /polls/*",
    ]


def first_round(*requests):
    return [case.title for case in cases_of(*requests) if case.is_likely and len(case.actions) == 2]


def in_sql(line, change, *statements):
    return sent(line, change, statements=statements, protocol="postgres")


def test_the_first_round_begins_with_two_edits_of_a_row_and_then_a_checked_insert():
    edit = "SELECT users", "UPDATE users"
    titles = first_round(
        in_sql("POST /votes", ROW, "SELECT sessions", "INSERT votes"),
        in_sql("PUT /stock", Change("stock", "1", {"n": 2}, {"n": 1}), "SELECT stock", "UPDATE stock"),
        in_sql("POST /tags", Change("tags", "5", None, {"name": "red"}), "SELECT tags", "INSERT tags"),
        in_sql("PUT /me/name", Change("users", "1", {"name": "a"}, {"name": "b"}), *edit),
        in_sql("PUT /me/town", Change("users", "1", {"town": "a"}, {"town": "b"}), *edit),
    )
    assert titles[:3] == ["PUT /me/name+PUT /me/town", "POST /tags+POST /tags", "PUT /stock+PUT /stock"]
    assert "POST /votes+POST /votes" not in titles


def test_edits_of_a_row_and_checked_inserts_alternate_and_an_oauth_login_goes_last():
    def edit(table, column):
        change = Change(table, "1", {column: "a"}, {column: "b"})
        return in_sql(f"PUT /{table}/{column}", change, f"SELECT {table}", f"UPDATE {table}")

    def insert(line, table):
        return in_sql(line, Change(table, "5", None, {"name": "red"}), f"SELECT {table}", f"INSERT {table}")

    titles = first_round(
        insert("POST /token grant_type=password", "grants"),
        *(edit(table, column) for table in ("users", "shops") for column in ("name", "town")),
        insert("POST /tags", "tags"),
    )
    assert [title.split()[0] for title in titles[:3]] == ["PUT", "POST", "PUT"]
    assert "/token" in titles[-1]
    assert "/token" not in titles[1]


@pytest.mark.parametrize(
    ("statements", "protocol", "can_wait"),
    [
        (["INSERT votes", "SELECT votes"], "postgres", True),
        (["SELECT votes", "INSERT votes"], "postgres", False),
        (["INSERT votes WHERE NOT EXISTS (SELECT 1 FROM votes)"], "postgres", False),
        (["CALL cast_vote()"], "postgres", False),
        (["INSERT votes"], "http", False),
        ([], "", False),
    ],
)
def test_a_race_waits_only_if_its_request_was_seen_to_write_without_a_read(statements, protocol, can_wait):
    cases = cases_of(sent("POST /votes", ROW, statements=statements, protocol=protocol))
    [race] = [case for case in cases if case.title == "POST /votes+POST /votes"]
    assert race.is_likely is not can_wait
    assert singles(cases) == {"POST /votes": True}


def test_a_blind_write_races_in_the_first_round_with_a_request_that_reads_its_table():
    titles = first_round(
        in_sql("POST /votes", ROW, "INSERT votes"),
        in_sql("POST /close", Change("polls", "1", {"n": 0}, {"n": 1}), "SELECT votes", "UPDATE polls"),
    )
    assert titles == ["POST /votes+POST /close"]


@pytest.mark.parametrize(
    ("target", "status", "text", "is_lookup"),
    [
        ("/tags/red", "404", "", True),
        ("/tags?name=red", "200", "[]", True),
        ("/tags?name=red", "200", '[{"name": "red", "parent": null}]', False),
        ("/tags", "200", "[]", False),
        ("/tags?board=3", "200", "[]", False),
    ],
)
def test_a_list_before_a_write_is_no_get_or_create(target, status, text, is_lookup):
    cases = cases_of(
        sent(f"GET {target}", status=status, text=text), sent("POST /tags name=red&board=3", ROW)
    )
    assert any(" then " in case.name for case in cases) is is_lookup


def test_a_lookup_may_ask_for_a_number_and_lie_before_another_read():
    cases = cases_of(
        sent("GET /books?isbn=9780131", text="[]"), sent("GET /form"), sent("POST /books isbn=9780131", ROW)
    )
    assert [case.actions[0].name for case in cases if " then " in case.name] == [
        "GET /books then POST /books"
    ]


def test_a_merged_request_is_still_the_partner_of_one_with_its_values():
    cases = cases_of(*(sent(f"POST /swap a={a}&b={b}", ROW) for a, b in ("78", "71", "72", "73", "87")))
    assert [case.variant for case in cases if case.is_likely and case.variant] == ["examples 1 and 5"]


def test_a_name_has_its_variants_and_a_repeated_trial_has_one_case(monkeypatch):
    def titles(*names):
        return [it.title for it in of_commands({Action(it, print): it for it in "ab"}, names, "app.toml")]

    assert [it for it in titles() if "," not in it] == ["a", "b", "a+a", "b+b", "a+b"]
    assert titles("b+a", "a") == ["a", "b+a", "b+a, at the limit"]
    with pytest.raises(PlanError, match="there are: a, b"):
        titles("a+c")
    monkeypatch.setenv(TRIAL_VARIABLE, "race")
    assert titles("a+a") == ["a+a"]
    assert titles("a+a, after one run") == ["a+a, after one run"]
    requests = sent("POST /a n=1", ROW), sent("POST /a n=2", ROW), sent("POST /a n=3", status="409")
    for case in cases_of(*requests):
        assert [it.title for it in cases_of(*requests, wanted=[case.title])] == [case.title]
