"""Masks, differences, and rows without their secrets."""

import json
import random
import uuid
from base64 import urlsafe_b64encode
from datetime import UTC, datetime, timedelta

import pytest

from crosswind.applications.stores import Change, Masks, differences, show


def new(table="charges", **row):
    return Change(table, "", None, row)


def at(**later):
    return str(datetime.now(UTC) + timedelta(**later))


def charge(draw, amount=5, note=None, days=30):
    token = urlsafe_b64encode(draw.randbytes(18)).decode()
    details = {"took": draw.random() ** 9, "amount": amount, str(draw.randrange(10**6)): "line", token: 1}
    return new(
        id=str(draw.randrange(10 ** draw.randrange(3, 9))),
        ref=str(uuid.UUID(int=draw.getrandbits(128))),
        link=f"pay {amount} at https://shop.test?t={token}",
        details=json.dumps(details),
        note=note,
        until=at(days=days),
    )


def said(masks, got, wanted):
    return list(map(str, differences(masks.view(got), masks.view(wanted))))


@pytest.mark.parametrize("seed", range(5))
def test_what_varies_is_masked_and_the_rest_still_counts(seed):
    draw = random.Random(seed)
    masks = Masks()
    masks.learn([(charge(draw),) for _ in range(3)])
    assert masks.listed() == ["charges.details.took", "charges.id", "charges.link", "charges.ref"]
    usual = (charge(draw),)
    for _ in range(10):
        assert said(masks, (charge(draw),), usual) == []
    assert said(masks, (charge(draw, amount=6),), usual) == ["`charges` differs in `details.amount`, `link`"]
    assert said(masks, (charge(draw, note=""),), usual) == ["`charges` differs in `note`"]
    assert said(masks, (charge(draw, days=60),), usual) == ["`charges` differs in `until`"]
    assert said(masks, (charge(draw), charge(draw)), usual) == ["`charges` has the row twice"]
    assert said(masks, (), usual) == ["`charges` lacks a row"]
    assert said(masks, usual, ()) == ["`charges` has an extra row"]


def test_runs_with_other_numbers_of_rows_mask_nothing():
    masks = Masks()
    masks.learn([(new(amount="5"),), (new(amount="5"), new(amount="5"))])
    assert masks.listed() == []


def test_a_time_that_was_chosen_counts_to_the_minute():
    def moved(to):
        return (Change("visits", "1", {"at": "2999-05-01 09:00:00+00"}, {"at": f"2999-05-01 {to}:00+00"}),)

    masks = Masks()
    masks.learn([moved("10:00")] * 2)
    assert [it.kind for it in masks.view(moved("10:00"))] == ["update"]
    assert said(masks, moved("11:00"), moved("10:00")) == ["`visits` differs in `at`"]


@pytest.mark.parametrize(("hours", "is_exact"), [(-26, True), (-22, False), (0.5, False), (2, True)])
def test_a_full_minute_is_compared_exactly_only_if_it_is_far_from_now(hours, is_exact):
    minute = datetime.now(UTC).replace(second=0, microsecond=0) + timedelta(hours=hours)
    usual = (new(at=str(minute)),)
    later = (new(at=str(minute + timedelta(minutes=1))),)
    masks = Masks()
    masks.learn([usual] * 2)
    assert bool(said(masks, later, usual)) == is_exact


def test_a_row_that_was_updated_in_place_of_deleted_is_still_there():
    updated, deleted = ((Change("checks", "1", {"n": "1"}, it),) for it in ({"n": "2"}, None))
    assert said(Masks(), updated, deleted) == ["`checks` still has a row"]
    assert said(Masks(), deleted, updated) == ["`checks` has lost a row"]


def test_a_touch_only_renews_times():
    old = {"id": "1", "seen": at(days=-9), "paid": None, "until": at(days=3), "n": "1"}

    def fact(**changed):
        (it,) = Masks().view((Change("users", "1", old, old | changed),))
        return it

    assert fact(seen=at()).kind == "touch"
    assert {fact(paid=at()).kind, fact(until=at(days=33)).kind, fact(until=at()).kind} == {"update"}
    assert fact(seen=at(), n="2").values == fact(n="2").values
    assert show(fact(n="2")) == "update id=1, n=2 (was 1)"


@pytest.mark.parametrize(
    ("table", "column", "value"),
    [
        ("users", "password", "hunter2"),
        ("users", "pw", "$2b$12$hunter2.abc/def"),
        ("users", "settings", '{"smtp": {"apiKey": "hunter2"}}'),
        ("users", "settings", '{"Xq7hunter2Lm9Vb3Tn4Ys": 1}'),
        ("users", "link", "https://shop.test/reset/9fhunter2Kq81LmZx04Pw"),
        ("django_session", "data", "hunter2"),
        ("web_sessions", "id", "hunter2"),
        ("cache:sess:#", "key", "sess:hunter2"),
        ("cache:reset_code:#", "string", "hunter2"),
    ],
)
def test_secrets_are_hidden(table, column, value):
    old = {column: value, "n": "7"}
    for change in (Change(table, value, None, old), Change(table, value, old, old | {"n": "8"})):
        (difference,) = differences(Masks().view((change,)), Masks().view(()))
        assert "hunter2" not in f"{difference} {difference!r} {difference.rows()}"
        assert "n=" in difference.rows()[0]


def test_plain_values_are_shown_on_one_line():
    (fact,) = Masks().view((new(status="awaiting_confirmation_email", note="a\n\x1b[2J", paid=None),))
    assert show(fact) == "insert status=awaiting_confirmation_email, note=a \\x1b[2J, paid=NULL"


def test_long_values_are_shown_where_they_differ():
    got, wanted = (
        Masks().view((new("kv:menu", hash={"items": "tea, " * 40 + it}),)) for it in ("jam", "oil")
    )
    found, expected = differences(got, wanted)[0].rows()
    assert found.endswith("tea, jam")
    assert expected.endswith("tea, oil")


def test_short_random_names_in_json_are_masked_but_not_their_values_or_their_number():
    def user(*ids, may="write"):
        return (new("users", rights=json.dumps({"guests": "read", **{it: {"may": may} for it in ids}})),)

    masks = Masks()
    masks.learn([user("FrGNvNfwpM"), user("qTzLbWxkAe")])
    usual = masks.view(user("hYcRmPdsVu"))
    assert usual == masks.view(user("FrGNvNfwpM"))
    assert masks.listed() == ["users.rights.*"]
    for wrong in (user(), user("hYcRmPdsVu", may="read"), user("hYcRmPdsVu", "KoJnEiXgaB")):
        assert differences(masks.view(wrong), usual)
