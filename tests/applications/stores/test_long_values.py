"""Signed links in a text, and the excerpts of long values that differ."""

import time
from datetime import UTC, datetime, timedelta

import pytest

from crosswind.applications.stores import Change, Masks, differences

PLAIN_SIGNATURES = ["BXf6blqznKF2jeBtioES86ql2fk%3D", "ugebmiYHQKgJdAghiJ7Ariu2Gn0%3D"]
OTHER_SIGNATURES = [
    "n4GSMi7Gv0t5cbU7D5dys%2BnYpyw%3D",
    "%2FLYhlFiJMNOIsVx%2BuVS73yj%2Fbic%3D",
    "n4GSMi7Gv0%2ft5cbU7D5dysnYpyw%3d",
    "n4GSMi7Gv0t5cbU7D5dys~nYpyw_",
]


def row(text):
    return (Change("mails", "", None, {"text": text}),)


def mail(signature, name="ann/2026-11", order=7, seconds=3600):
    query = f"order={order}&Signature={signature}&Expires={int(time.time()) + seconds}"
    return row(f"Your statement is ready. Download it: http://127.0.0.1:9000/statements/{name}.csv?{query}")


def learned(states):
    masks = Masks()
    masks.learn(states)
    return masks


def compare(masks, found, expected):
    return differences(masks.view(found), masks.view(expected))


@pytest.mark.parametrize("signature", OTHER_SIGNATURES)
def test_a_signature_is_masked_however_it_is_escaped(signature):
    runs = [mail(plain) for plain in PLAIN_SIGNATURES]
    masks = learned(runs)
    assert masks.listed() == ["mails.text"]
    assert compare(masks, mail(signature, seconds=3660), runs[0]) == []


@pytest.mark.parametrize("signature", OTHER_SIGNATURES)
def test_an_escaped_token_is_masked_outside_a_query_too(signature):
    runs = [row(f"Open https://shop.test/{plain}") for plain in PLAIN_SIGNATURES]
    assert compare(learned(runs), row(f"Open https://shop.test/{signature}"), runs[0]) == []


@pytest.mark.parametrize("signatures", [PLAIN_SIGNATURES, OTHER_SIGNATURES])
@pytest.mark.parametrize(
    ("mistake", "found_part", "expected_part"),
    [
        ({"name": "bob/2026-11"}, "bob/2026-11", "ann/2026-11"),
        ({"name": "ann/2026-10"}, "ann/2026-10", "ann/2026-11"),
        ({"order": 8}, "order=8", "order=7"),
        ({"seconds": 7 * 86400}, "Expires=<time+7d>", "Expires=<time>"),
    ],
)
def test_a_wrong_signed_link_is_found_and_shown(signatures, mistake, found_part, expected_part):
    runs = [mail(signature) for signature in signatures]
    (difference,) = compare(learned(runs), mail(OTHER_SIGNATURES[1], **mistake), runs[0])
    found, expected = difference.rows()
    assert found_part in found
    assert expected_part in expected


def test_a_link_without_its_signature_is_found():
    runs = [mail(signature) for signature in PLAIN_SIGNATURES]
    assert compare(learned(runs), mail(""), runs[0])


def csv(row_count, seconds_ago):
    generated = datetime.now(UTC) - timedelta(seconds=seconds_ago)
    lines = [f"{number},plan,900\n" for number in range(1, row_count + 1)]
    return f"# generated {generated.isoformat()}\nid,item,cents\n{''.join(lines)}"


@pytest.mark.parametrize("row_count", [5, 1000])
def test_an_excerpt_shows_the_missing_row_and_not_the_masked_time(row_count):
    (difference,) = compare(Masks(), row(csv(row_count - 1, 1)), row(csv(row_count, 2)))
    found, expected = difference.rows()
    assert found.endswith(f" {row_count - 1},plan,900")
    assert expected.endswith(f" {row_count},plan,900")


def test_an_update_is_shown_where_it_differs_from_the_old_value():
    update = Change("reports", "1", {"text": csv(9, 2)}, {"text": csv(8, 1)})
    (difference,) = compare(Masks(), (update,), ())
    found, _ = difference.rows()
    assert found.endswith(" 9,plan,900)")


def test_an_excerpt_skips_a_masked_token_and_shows_no_part_of_it():
    def text(token, status):
        return row(
            f"Open https://shop.test/a?t={token} to see the order that you have placed. It is {status}"
        )

    runs = [text(token, "paid") for token in PLAIN_SIGNATURES]
    masks = learned(runs)
    (difference,) = compare(masks, text(OTHER_SIGNATURES[0], "open"), runs[0])
    assert difference.rows()[0].endswith("It is open")
    (extra,) = compare(masks, row(f"Open {OTHER_SIGNATURES[0]}"), ())
    assert extra.rows()[0] == "insert text=Open ***"


def test_a_difference_within_a_secret_is_named_but_not_shown():
    found, expected = (row(f"{'Welcome. ' * 9}Your password: {secret}") for secret in ("hunter2", "hunter3"))
    (difference,) = compare(Masks(), found, expected)
    assert "(differs in a hidden part)" in difference.rows()[0]
    assert "hunter" not in str(difference.rows())


@pytest.mark.parametrize(
    ("stored", "differs"),
    [("$P$BqT3.kZ0wLmN8xYv2Hc5Rj7uAe1Df.4", False), ("$P$", True), ("the-password-in-plain-text", True)],
)
def test_a_password_hash_may_have_dots_that_the_first_ones_lacked(stored, differs):
    first_runs = [row("$P$B7hGk2Lw9QzXc4Vb6Nm1As3Df5Jp0Ru"), row("$P$BtY8uI2oP4aS6dF/gH0jK1lZ3xC5vB7")]
    masks = Masks()
    masks.learn(first_runs)
    assert (masks.view(row(stored)) != masks.view(first_runs[0])) == differs


def test_a_name_with_a_dollar_and_a_dot_is_no_password_hash():
    first_runs = [row(f"Jobs$Billing.chargeCard {signature}") for signature in PLAIN_SIGNATURES]
    masks = Masks()
    masks.learn(first_runs)
    assert masks.view(row(f"Jobs$Billing.refundCard {PLAIN_SIGNATURES[0]}")) != masks.view(first_runs[0])
