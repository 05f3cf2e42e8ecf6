import pytest

import crosswind

TALLY = "{python} -IS {here}/tally.py {listen.host} {listen.port}"


class Tally:
    roles = {
        "db": crosswind.Program(TALLY, port=7300),
        "api": crosswind.Program(TALLY + " {db}", port=7300, count=2, ready="serving", restart=True),
    }


@pytest.fixture(scope="module")
def app():
    with crosswind.start(Tally) as app:
        yield app
