import pytest

import crosswind
from crosswind.reports.secrets import Secrets


@pytest.mark.parametrize(
    "line",
    [
        "redis://:swordfish@db:6379/0",
        "postgresql://app:a@swordfish@db/shop",
        "host=db password=swordfish user=app",
        '{"access_token": "a swordfish"}',
        "{'X-Api-Key': b'swordfish'}",
        "GET /pay?key=swordfish&order=1",
        "Authorization: Basic swordfish",
        "sent Bearer swordfish",
        "Set-Cookie: a=1; id=swordfish",
        "ALTER ROLE app PASSWORD 'swordfish'",
        "redis-server --requirepass swordfish",
        "app --db-password swordfish",
        '"AUTH" "default" "swordfish"',
        "using sk_test_swordfish",
    ],
)
def test_what_looks_like_a_secret_is_hidden(line):
    hidden = Secrets().hide(f"before\n{line}\nafter")
    assert "swordfish" not in hidden
    assert hidden.startswith("before\n") and hidden.endswith("\nafter")


def test_the_secrets_of_roles_are_hidden_anywhere():
    class Shop:
        roles = {
            "db": crosswind.Program("db --requirepass marlin", env={"BANK_KEY": "sword/fish", "A": "public"})
        }

    assert Secrets(Shop).hide("marlin sword/fish sword%2Ffish public") == "*** *** *** public"


def test_ordinary_lines_stay():
    text = "password authentication failed\npassed: 3\nredis://db:6379/0\nassert tokens == 2\nKeyError: 'k1'"
    assert Secrets().hide(text) == text
