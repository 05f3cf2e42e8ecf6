"""What only the proxies see: the links and attachments of mails, and calls to images that may be stores."""

import json
import secrets
import smtplib
from email.message import EmailMessage
from types import SimpleNamespace

import pytest

import crosswind
from crosswind.applications.stores import Stores, differences, stores_of
from crosswind.applications.stores.exchanges import Exchanges
from crosswind.applications.stores.masks import Masks
from crosswind.applications.stores.tracker import Remarks
from crosswind.clusters.proxies.exchanges.mails import row_of
from crosswind.system.servers import Smtp


@pytest.fixture(scope="module")
def app():
    with crosswind.start(mail=Smtp()) as app:
        yield app


def receipt(order=7, bill=b"\xff5", text="Thank you", footer="Bye", message_id=None):
    """Return a mail whose links have a new token each time."""
    mail = EmailMessage()
    if message_id:
        mail["Message-ID"] = message_id
    links = f'<a href="https://shop.test/pay?order={order}&amp;code={secrets.token_hex(4)}x">Pay</a>'
    links += f"<img src='https://shop.test/seen/{secrets.token_urlsafe()}'>"
    mail.set_content(f"<p>{text}{links}{' terms' * 400} {footer}</p>", subtype="html")
    mail.add_attachment(bill, maintype="application", subtype="pdf", filename="bill.pdf")
    return mail


def state_after(app, stores, *mails):
    stores.reset()
    with smtplib.SMTP(app.address("mail"), local_hostname="shop") as server:
        for mail in mails:
            server.send_message(mail, "shop@shop.test", "ann@shop.test")
    return stores.read()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("change", "columns"),
    [
        ({}, []),
        ({"order": 8}, [["links.#.query.order"]]),
        ({"bill": b"\xff6"}, [["attached.#.content"]]),
        ({"footer": "Oops"}, [["more_text.#.text"]]),
        # An earlier baseline names only the text.
        ({"text": "Thank YOU", "order": 8}, [["text"]]),
    ],
)
def test_links_and_attachments_are_judged_but_not_their_tokens(change, columns, app):
    masks = Masks()
    with Stores(stores_of(app)) as stores:
        correct = [state_after(app, stores, receipt()) for _ in range(3)]
        masks.learn(correct)
        state = state_after(app, stores, receipt(**change))
    found = differences(masks.view(state), masks.view(correct[0]))
    assert [difference.baseline_columns for difference in found] == columns


@pytest.mark.slow
@pytest.mark.parametrize(("second_id", "count"), [("<1@shop>", 1), ("<2@shop>", 2)])
def test_a_repeat_with_new_tokens_counts_once(second_id, count, app):
    with Stores(stores_of(app)) as stores:
        state = state_after(app, stores, receipt(message_id="<1@shop>"), receipt(message_id=second_id))
    assert len(state) == count


@pytest.mark.slow
def test_a_mail_that_is_cut_off_is_a_gap(app):
    with Stores(stores_of(app)) as stores:
        state_after(app, stores, receipt(bill=bytes(7_000_000)))
    assert stores.gaps == [
        "a mail in `mail:mails` has over 8 MB or a line of over 256 KB, and the rest is not judged"
    ]


@pytest.mark.parametrize(
    ("source", "target", "protocol", "gaps"),
    [
        ("api", "queue", "unknown", ["api calls queue. Who knows?"]),
        ("api", "queue", "smtp", []),
        ("client", "api", "http", []),
        ("api", "index", "http", ["index is not read; api calls it in the background"]),
    ],
)
def test_an_unknown_image_is_a_gap_once_another_service_calls_it(source, target, protocol, gaps):
    log = []
    app = SimpleNamespace(roles={}, exchanges=lambda since=0: log[since:])
    remarks = Remarks()
    unknown = dict.fromkeys(["api", "queue"], "Who knows?")
    exchanges = Exchanges(app, {"index": "index is not read"}, remarks, unknown)

    call = {"index": 0, "side": "request", "label": "call", "routine": False, "mail": ""}
    log.append(SimpleNamespace(source=source, target=target, protocol=protocol, **call))
    exchanges.delta()
    assert remarks.gaps == gaps


@pytest.mark.parametrize(("line_bytes", "is_cut"), [(1000, False), (256 * 1024, True)])
def test_a_mail_is_marked_if_a_line_reaches_the_limit(line_bytes, is_cut):
    row = row_of(["ann@example.org"], b"Subject: hello\n\n" + b"x" * line_bytes + b"\n")
    assert ("is_cut" in json.loads(row)) is is_cut


def test_the_addresses_that_a_reader_sees_are_columns_in_any_order():
    def row(headers):
        return json.loads(row_of(["ann@shop.test"], f"{headers}\n\nHello\n".encode()))

    usual = row("From: Shop <bills@shop.test>\nCc: a@shop.test, b@shop.test")
    assert usual == row("From: Shop <bills@shop.test>\nCc: b@shop.test, a@shop.test")
    assert usual != row("From: Shop <bills@other.test>\nCc: a@shop.test, b@shop.test")
    assert usual != row("From: Shop <bills@shop.test>\nCc: a@shop.test, b@shop.test\nReply-To: x@other.test")
