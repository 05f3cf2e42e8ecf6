"""Each kind of difference to review beside the finding that is nearest to it, on states that are written out."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pytest

from crosswind import Validity
from crosswind.applications.explore.search.stopping import Limits, Stopped, note_stop
from crosswind.applications.judgement.actions import Answer, NotJudged, Reply, Rules
from crosswind.applications.judgement.comparing.comparison import Comparison
from crosswind.applications.judgement.comparing.replies import with_status
from crosswind.applications.judgement.comparing.words import admits_failure, uses_up_token
from crosswind.applications.report.judgement_text import summary
from crosswind.applications.report.page import write_report
from crosswind.applications.results.finding import Finding, Rule
from crosswind.applications.results.judgement import CaseResult, Judgement
from crosswind.applications.results.result import FAULTS, ORDERS, Message, Outcome, Point, Trial
from crosswind.applications.stores import Change, Masks, StoreError
from crosswind.applications.stores.files import Folder
from tests.applications.judgement.written import Written

NOW = datetime.now(UTC).isoformat()


def new(table, expires=False, store="postgres", key="", **row):
    return Change(table, key, None, row or {"n": 1}, store, expires)


def changed(table, column, old, now, expires=False):
    return Change(table, "1", {"id": 1, column: old}, {"id": 1, column: now}, "postgres", expires)


def deleted(table, expires=False):
    return Change(table, "1", {"id": 1}, None, "postgres", expires)


def call(what, header="Host"):
    return new("bank:calls", store="stub", key=what, call=what, headers={header: "a"})


ORDER = new("orders")
CHARGE = call("POST /charges")


def differs(usual, got, in_race=False, **rules):
    comparison = Comparison(Rules(**rules), ())
    comparison.learn([tuple(usual)] * 2)
    match = comparison.match(tuple(got), tuple(usual), in_race=in_race)
    notes = comparison.omissions([tuple(got), tuple(usual)]).notes
    assert match.differences or (rules and notes), "only the user may drop a difference"
    return bool(match.suspects)


SESSION = new("django_session", expire_date=NOW)
TALK = new("sessions", title="a talk")
USED = changed("keys", "last_used_at", None, NOW)
PAID = changed("bills", "paid_at", None, NOW)
CACHED = new("db:price", True, value=1)
HOLD = new("db:hold", True)
STALE = deleted("db:price", True)
LIMIT = new("db:rate_limit:#", True, value=1)
AUDIT = new("audit_log")
LEDGER = new("ledger")
BROKEN = Reply(Answer.ERROR, "500")
CONFLICT = Reply(Answer.REFUSAL, "409")
DEBIT = new("ledger", n=-30)
CREDIT = new("ledger", n=30)
TRIED = new("jobs", attempts=1, status="done")


@pytest.mark.parametrize(
    ("harmless", "harmful"),
    [
        pytest.param(([ORDER], [ORDER, new("errors")]), ([ORDER], [new("errors")]), id="a log of errors"),
        pytest.param(([ORDER, SESSION], [ORDER]), ([ORDER, TALK], [ORDER]), id="a session"),
        pytest.param(([ORDER, USED], [ORDER]), ([ORDER, PAID], [ORDER]), id="the last use"),
        pytest.param(
            ([ORDER, CACHED], [ORDER]),
            ([ORDER, CACHED], [ORDER, new("db:price", True, value=2)]),
            id="a cache",
        ),
        pytest.param(([ORDER], [ORDER, STALE]), ([ORDER, STALE], [ORDER]), id="an invalidation"),
        pytest.param(
            ([ORDER], [ORDER, new("orders", status="failed")]),
            ([ORDER], [ORDER, new("orders", status="pending")]),
            id="a failed attempt",
        ),
        pytest.param(([ORDER, HOLD], [ORDER]), ([HOLD], []), id="work that expires"),
        pytest.param(([ORDER, LIMIT], [ORDER]), ([LIMIT], []), id="a rate limit"),
        pytest.param(
            ([ORDER, AUDIT], [ORDER, AUDIT, AUDIT]), ([ORDER, LEDGER], [ORDER, LEDGER, LEDGER]), id="an audit"
        ),
        pytest.param(([ORDER, AUDIT], [ORDER, AUDIT, AUDIT]), ([AUDIT], [AUDIT, AUDIT]), id="only a log"),
        pytest.param(
            ([TRIED], [new("jobs", attempts=2, status="done")]),
            ([TRIED], [new("jobs", attempts=2, status="failed")]),
            id="the attempts of a job",
        ),
        *(
            pytest.param(([CHARGE], [CHARGE, call(it)]), ([CHARGE], [CHARGE, call(it), CHARGE]), id=it)
            for it in ("POST /alerts", "POST /refunds", "POST /oauth/token")
        ),
        pytest.param(
            *(([DEBIT], [DEBIT, DEBIT, new("ledger", n=it)]) for it in (30, 20)), id="a counter-entry"
        ),
        pytest.param(
            ([DEBIT], [DEBIT, DEBIT, CREDIT]), ([DEBIT, CREDIT], [DEBIT, CREDIT] * 2), id="a doubled transfer"
        ),
        pytest.param(
            *(
                ([it], [it, it])
                for it in (call("POST /a", "Bank-Request-Id"), call("POST /a", "X-Request-Id"))
            ),
            id="a header that may be a key",
        ),
        pytest.param(
            *(
                ([ORDER, new(table, amount=5)], [ORDER, *[new(table, amount=5)] * 2])
                for table in ("payment_attempts", "credit_history")
            ),
            id="a history of amounts",
        ),
        pytest.param(
            *(([ORDER, new("car_sessions", token="a", price=it)], [ORDER]) for it in (None, 5)),
            id="a session with a price",
        ),
        pytest.param(
            *(([ORDER], [ORDER, new("orders", status=it)]) for it in ("payment_failed", "no error")),
            id="a failed step",
        ),
    ],
)
def test_a_harmless_difference_is_to_review_and_the_nearest_harmful_one_is_not(harmless, harmful):
    assert not differs(*harmless)
    assert differs(*harmful)


def test_a_call_counts_once_only_if_its_method_or_its_key_says_so():
    def is_doubled(one, other):
        comparison = Comparison(Rules(), ())
        comparison.learn([(one,), (other,)])
        return bool(comparison.match((one, other), (one,)).differences)

    def keyed(key, **more):
        return new("bank:calls", store="stub", key="POST /a", idempotency=key, **more)

    assert not is_doubled(call("PUT /a"), call("PUT /a"))
    assert is_doubled(CHARGE, CHARGE)
    assert not is_doubled(keyed(1), keyed(1))
    assert is_doubled(keyed(1), keyed(2))
    assert is_doubled(keyed(None), keyed(None))
    assert is_doubled(keyed(1700000001), keyed(1700000002))
    assert not is_doubled(keyed(1, sent=1700000001), keyed(1, sent=1700000002))


def test_a_value_that_varies_in_one_row_masks_no_other_row():
    def state(last, total):
        return tuple(Change("totals", k, {"n": 0}, {"n": n}) for k, n in (("last", last), ("sum", total)))

    comparison = Comparison(Rules(), ())
    comparison.learn([state(7, 10), state(3, 10)])
    assert not comparison.match(state(5, 10), state(7, 10)).differences
    assert comparison.match(state(5, 20), state(7, 10)).differences


def test_the_user_names_caches_and_what_to_ignore():
    price = new("db:price", value=1)
    other = new("db:price", value=2)
    assert differs([ORDER, price], [ORDER])
    assert not differs([ORDER, price], [ORDER], cache=["^db:"])
    assert differs([ORDER, price], [ORDER, other], cache=["^db:"])
    assert not differs([ORDER, price], [ORDER, other], ignore=["db:price.value"])
    assert differs([ORDER, price], [ORDER], ignore=["db:price.value"])


def test_a_doubled_change_of_status_is_to_review_only_in_a_race():
    flip = new("flips", old_status="up", new_status="paused")
    assert not differs([ORDER, flip], [ORDER, flip, flip], in_race=True)
    assert differs([ORDER, flip], [ORDER, flip, flip])
    again = new("flips", old_status="paused", new_status="paused")
    assert not differs([ORDER, flip, again], [ORDER, flip, flip], in_race=True)
    first, second = (new("ledger", old_total=it, new_total=it + 1) for it in (0, 1))
    assert differs([ORDER, first, second], [ORDER, first, first], in_race=True)


def test_two_entries_may_tell_one_change_of_status_but_not_pay_for_it_twice():
    first = new("followups", new_status=3, title="Resolved", fee=5)
    second = new("followups", new_status=None, title="Comment", fee=5)
    assert not differs([first, second], [first, first], in_race=True)
    assert differs([first, second], [first, first])
    assert differs([first, first], [first, second], in_race=True)
    free = new("followups", new_status=None, title="Comment", fee=0)
    assert differs([first, free], [first, first], in_race=True)


def test_a_race_may_void_a_new_token_but_not_bring_a_used_one_back():
    used = changed("profiles", "token", "a", "")
    renewed = changed("profiles", "token", "a", "b")
    assert not differs([renewed], [used], in_race=True)
    assert differs([used], [renewed], in_race=True)
    assert differs([renewed], [used])


def test_a_race_may_change_the_text_of_a_log_but_not_that_of_a_ledger():
    for table in ("admin_log", "ledger"):
        found = differs([ORDER, new(table, text="a")], [ORDER, new(table, text="b")], in_race=True)
        assert found == (table == "ledger")


def test_a_token_that_works_once_is_no_balance_of_tokens():
    changes = (
        changed("profiles", "token", "abc", ""),
        deleted("login_tokens"),
        changed("profiles", "tokens", 5, 4),
    )
    assert list(map(uses_up_token, Masks().view((*changes, ORDER)))) == [True, True, False, False]


@pytest.mark.parametrize(
    ("labels", "answer"),
    [
        (["POST /a -> 401", "POST /a -> 201"], Answer.SUCCESS),
        (["POST /a -> 409"], Answer.REFUSAL),
        (["POST /a -> 408"], Answer.ERROR),
        (["POST /a -> 502", "GET /b -> 200"], Answer.ERROR),
        (["POST /a"], Answer.ERROR),
        (["SET -> ok"], Answer.SUCCESS),
    ],
)
def test_the_status_decides_although_the_command_exits_with_0(labels, answer):
    assert with_status(Reply(Answer.SUCCESS), labels).answer is answer


def ok(text="", status="200", **more):
    return Reply(Answer.SUCCESS, status, text, **more)


def test_a_text_admits_a_failure_only_by_a_new_word_of_failure():
    assert admits_failure(ok('{"error": "lost"}'), ok('{"error": null}'))
    assert not admits_failure(ok('{"id": null, "balance": 80}'), ok('{"id": 1, "balance": 90}'))


def race(once, twice, serial, got, end, name="redeem", messages=(), deadlock=""):
    return Written(once, twice, serial, end, messages=messages, deadlock=deadlock).race(got, name)


def message(source, side, label, **more):
    return Message(0, source, "api", side, label, 1, "http", False, None, **more)


def test_two_deletes_may_both_succeed_but_two_uses_of_a_voucher_may_not():
    gone = [deleted("vouchers")]
    serial = (ok(), Reply(Answer.REFUSAL, "404"))
    assert race(gone, gone, serial, [ok(), ok()], gone, "POST /vouchers/*/remove").guess
    assert not race(gone, gone, serial, [ok(), ok()], gone).guess
    assert race(gone, gone, serial, [ok(), ok()], gone).name == "serial:redeem+redeem:replies"


def test_a_race_shows_only_the_replies_that_differ():
    gone = [deleted("vouchers")]
    serial = (ok(), Reply(Answer.REFUSAL, "404"))
    [row] = race(gone, gone, serial, [ok(), ok()], gone).rows
    assert "200" in row.found
    assert "404" in row.expected


def test_the_last_line_of_an_incomplete_pass_says_so_and_the_gaps_name_flags():
    result = Judgement("", "t", False, "", 1, False, finished=True, report="report.html")
    result.cases.append(CaseResult("pay", ["pay"], trials=1, validity=Validity.YES))
    result.account.add(FAULTS, "pay: crash", 38)
    result.account.leave_out(ORDERS, "pay+pay: A:1~", "budget_s=60 was used up")
    with pytest.raises(Stopped) as stop:
        Limits(False, -100).check(result)
    note_stop(result, str(stop.value))
    said = summary(result, names_flags=True)
    last = said.splitlines()[-1]
    assert last.startswith("INCOMPLETE  no finding in 0 of 39 trials")
    assert result.exit_code == 0
    assert "--time-limit -100s was" in said
    assert "--budget 60s was" in said
    assert "~ means" in said
    assert "_s=" not in said
    assert "time_limit_s=" in summary(result)


def test_two_removals_may_both_set_a_flag_but_not_both_take_the_last_item():
    for column in ("active", "stock"):
        end = [changed("items", column, 1, 0)]
        serial = (ok(), Reply(Answer.REFUSAL, "409"))
        assert bool(race(end, end, serial, [ok(), ok()], end, "remove").guess) == (column == "active")


def test_a_request_may_lose_a_race_if_it_says_so_and_leaves_nothing():
    once = [ORDER]
    twice = [ORDER, ORDER]
    serial = (ok(), ok())
    full = Reply(Answer.ERROR, "503")
    asks = [message("client", "reply", "POST /a -> 503", note="Retry-After")]
    assert not race(once, twice, serial, [ok(), CONFLICT], once, deadlock="deadlock: A and B")
    assert not race(once, twice, serial, [ok(), full], once, messages=asks)
    assert race(once, twice, serial, [ok(), ok("busy")], once).guess
    assert not race(once, twice, serial, [ok(), full], twice, messages=asks).guess
    for lost, end in ((ok(), once), (full, once), (CONFLICT, twice)):
        assert not race(once, twice, serial, [ok(), lost], end).guess


def test_a_5xx_that_no_serial_order_gives_is_a_finding_with_its_cause():
    def judge(second, **more):
        return race([ORDER], [ORDER], (ok(), second), [ok(), BROKEN], [ORDER], **more)

    error = message("api", "reply", "INSERT orders -> error", server_error="duplicate key")
    assert judge(ok(), messages=[error]).sentence.endswith(": duplicate key at INSERT orders")
    assert judge(ok(), deadlock="deadlock: A and B").name == "serial:redeem+redeem:deadlock"
    assert not judge(BROKEN)


def test_other_replies_are_to_review_unless_two_requests_claim_the_work_of_one():
    first = ok("1")
    second = ok("2")
    assert race([ORDER], [ORDER] * 2, (first, second), [second] * 2, [ORDER] * 2).guess
    assert not race([ORDER], [ORDER], (first, second), [first] * 2, [ORDER]).guess
    first, second = (ok(it, is_prose=True) for it in ("saved", "sorry"))
    assert not race([ORDER], [ORDER], (first, second), [first] * 2, [ORDER]).guess
    assert not race([ORDER], [ORDER], (first, second), [first, ok("sorry, Ann", is_prose=True)], [ORDER])


def test_two_successes_may_name_the_one_new_row():
    ids = iter(range(10, 99))

    class Tags(Written):
        def control(self, count):
            if count == 1:
                self.id = next(ids)
            return (ok(f'{{"id": {self.id}}}'), CONFLICT)[count - 1], [
                new("tags", key=str(self.id), id=self.id)
            ]

    def judge(*replies):
        return Tags([], [], (), [new("tags", key="7", id=7)]).race(replies, "tag")

    assert "the one new row" in judge(ok('{"id": 7}'), ok('{"id": 7}')).guess
    assert not judge(ok('{"id": 7}'), ok('{"id": 8}')).guess


@pytest.mark.parametrize("buyers", [("ann", "bob"), ("ann", "ann")])
def test_links_between_new_rows_count_although_their_ids_vary(buyers):
    def state(carts, items, links):
        rows = [new("carts", key=str(at), id=at, buyer=it) for at, it in zip(carts, buyers, strict=True)]
        parts = zip(items, links, buyers, strict=True)
        return (*rows, *(new("items", key=str(at), id=at, x=to, note=it) for at, to, it in parts))

    comparison = Comparison(Rules(), ())
    usual = [state(it, it, it) for it in ((1, 2), (3, 4))]
    comparison.learn(usual)
    assert not comparison.match(state((6, 5), (5, 6), (6, 5)), usual[0]).differences
    assert not comparison.match(state((8, 9), (5, 6), (8, 9)), usual[0]).differences
    for wrong in ((6, 6), (5, 1)):
        [found] = comparison.match(state((5, 6), (5, 6), wrong), usual[0]).suspects
        assert str(found) == "`items` refers to the wrong row in `x`"
        assert len(set(found.rows())) == 2


def test_a_lost_extension_of_a_time_is_to_review_also_beside_another_change():
    def extended(hours):
        until = datetime.fromisoformat(NOW) + timedelta(hours=hours)
        return Change("meters", "1", {"n": 0, "until": NOW}, {"n": 2, "until": until.isoformat()})

    assert not differs([extended(2)], [extended(1)])
    assert not differs([extended(2)], [extended(0)])


def test_a_2xx_is_a_promise():
    app = Written([ORDER], [ORDER], (ok("stored"), ok("duplicate")), [])
    for reply in (ok("duplicate"), ok("pending", "202"), ok("failed, will retry", "202")):
        found = app.under_fault(reply)
        assert found.name == "acknowledged:order:orders:missing"
        assert not found.guess
    assert "acknowledged:former:orders:missing" in found.aliases
    assert app.under_fault(ok('{"ok": false}')).guess


@pytest.mark.parametrize(("keys", "is_finding"), [("aa", True), ("ab", False), ("", False)])
def test_work_that_the_retry_of_a_client_doubles(keys, is_finding):
    app = Written([ORDER], [ORDER] * 2, (ok(), ok()), [ORDER] * 2)
    for number, key in enumerate(keys or "  "):
        note = f"idempotency key {key}" if keys else ""
        app.messages.append(replace(message("client", "request", "POST /a", note=note), exchange=number))
    found = app.under_fault(BROKEN)
    assert bool(found.guess) != is_finding
    assert not found.is_general


@pytest.mark.parametrize(("minutes", "code"), [(20, 2), (-20, 1)])
def test_a_job_that_waits_for_its_retry_is_a_gap(minutes, code):
    job = new("jobs", at=str(datetime.now(UTC) + timedelta(minutes=minutes)))
    app = Written([ORDER, CHARGE], [], (ok(), ok()), [ORDER, job])
    app.workers = frozenset({"worker"})
    result = Judgement("", "t", False, "", 1, False, finished=True)
    result.add(Trial(None, Outcome.FAIL, finding=app.under_fault(ok())), "", [])
    assert result.exit_code == code
    assert ("still retrying" in summary(result)) == (code == 2)


def test_a_refusal_after_the_work_is_to_review_only_if_a_session_is_all_that_is_missing():
    def judge(*end):
        once = [ORDER, SESSION]
        app = Written(once, once * 2, (ok(), ok()), end)
        return app.under_fault(CONFLICT, label="INSERT django_session")

    assert judge(ORDER).guess
    assert judge(ORDER, SESSION).name == "refused:order:orders"
    assert not judge(ORDER, SESSION).guess


def test_a_refund_is_a_finding_if_the_work_stays():
    def judge(more, target="db"):
        return Written([ORDER, CHARGE], [], (ok(), ok()), [ORDER, CHARGE, more]).under_fault(ok(), target)

    refund = call("POST /refunds")
    assert not judge(refund).guess
    assert not judge(new("refunds")).guess
    assert judge(call("POST /alerts")).guess
    assert judge(refund, "bank").guess


def test_a_lock_that_expires_excuses_the_wait_but_not_half_of_the_work():
    def judge(half):
        once = [ORDER, LEDGER]

        class Locking(Written):
            def retry(self):
                if HOLD in self.end:
                    return Reply(Answer.REFUSAL, "409")
                self.end = self.end + once
                return ok()

        return Locking(once, once * 2, (ok(), ok()), [HOLD, *half]).under_fault(BROKEN)

    assert not judge([])
    assert judge([ORDER]).tables == ["orders"]


def test_a_reset_writes_through_no_link(tmp_path):
    ours = tmp_path / "ours"
    theirs = tmp_path / "theirs"
    for it in (ours / "sub", theirs):
        it.mkdir(parents=True)
        (it / "jar").write_text(it.name)
    folder = Folder(ours)
    jar = ours / "sub" / "jar"
    jar.unlink()
    jar.symlink_to(theirs / "jar")
    folder.restore({})
    assert jar.read_text() == "sub"
    jar.unlink()
    jar.parent.rmdir()
    jar.parent.symlink_to(theirs)
    with pytest.raises(StoreError, match="link"):
        folder.restore({})
    assert (theirs / "jar").read_text() == "theirs"


def test_half_of_the_work_is_named_by_what_the_nearer_end_lacks():
    once = [ORDER, new("items"), new("feed")]
    app = Written(once, once * 2, (ok(), ok()), once + once[:2])
    assert app.under_fault(BROKEN).name == "atomic:order:feed"


def test_an_action_that_fails_without_faults_is_not_judged():
    app = Written([], [], (Reply(Answer.REFUSAL, "403", "log in"),) * 2, [])
    with pytest.raises(NotJudged, match="order answered 403 without any fault: log in"):
        app.under_fault(BROKEN)


def failed(*tables, rule=Rule.ATOMIC, sentence="half"):
    point = Point("crash", "api", "db", " ".join(tables))
    return Trial(
        point, Outcome.FAIL, case="sign_up", finding=Finding(rule, "sign_up", sentence, list(tables))
    )


def test_the_steps_of_one_defect_are_one_finding_and_a_known_one_hides_no_other(tmp_path):
    result = Judgement("", "t", False, "", 1, False, finished=True)
    result.cases.append(CaseResult("sign_up", ["sign_up"], trials=3, validity=Validity.NO))
    for trial in (failed("checks"), failed("projects"), failed("checks", "projects")):
        result.add(trial, "", ["atomic:sign_up:projects"])
    assert [len(finding.trials) for finding in result.findings] == [3]
    assert result.exit_code == 0
    result.add(failed("mails", sentence="<img src=x>"), "", ["atomic:sign_up:projects"])
    assert [new_finding.name for new_finding in result.new_findings] == ["atomic:sign_up:mails"]
    assert result.exit_code == 1
    assert "&lt;img src=x&gt;" in write_report(result, tmp_path).read_text()


def test_a_retry_that_is_taken_for_a_duplicate_loses_the_work_although_the_mark_expires():
    app = Written([ORDER], [ORDER], (ok(), ok()), [HOLD])
    assert app.under_fault(BROKEN).tables == ["orders"]


def test_a_time_that_all_runs_share_and_a_number_that_looks_like_one_count_exactly():
    assert differs(*([changed("disks", "used", 1_650_000_000, 1_650_000_000 + it)] for it in (14, 7)))
    soon = datetime.now(UTC).replace(microsecond=7) + timedelta(hours=1)
    first, second = (new("visits", at=str(soon + timedelta(minutes=it))) for it in (0, 10))
    assert differs([first, second], [first, first])


def test_the_last_put_to_an_address_counts():
    def puts(bodies):
        return tuple(
            new("bank:calls", store="stub", key="PUT /a", body=it, place=at) for at, it in enumerate(bodies)
        )

    assert differs(puts("ab"), puts("ba"))
    assert not Comparison(Rules(), ()).match(puts("abab"), puts("ab")).differences


def test_copies_of_a_random_token_must_stay_equal():
    def state(one, other):
        return changed("apps", "code", "", one * 20), changed("kv:app", "string", "", other * 20)

    comparison = Comparison(Rules(), ())
    comparison.learn([state(*"aa"), state(*"bb")])
    assert not comparison.match(state(*"cc"), state(*"aa")).differences
    assert comparison.match(state(*"cd"), state(*"aa")).suspects
