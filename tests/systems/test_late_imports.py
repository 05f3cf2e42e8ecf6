"""A system's file loads without its client library, and names that library's exceptions by text."""

import json
import subprocess
import sys

import pytest

from crosswind.clusters.user.options import Options
from crosswind.harness.cli.systems import version
from crosswind.harness.errors import PlanError
from crosswind.harness.planning.plan import Plan
from crosswind.system.loading import word_of


def described(**attributes):
    client = type("Client", (), {"add": None, "members": None})
    return type(
        "Db", (), {"Client": client, "start": lambda *_: ["true"], "ports": {"db": 7000}, **attributes}
    )


def test_names_and_classes_of_exceptions_can_be_mixed():
    options = Options.of(described(failed=("json.decoder.JSONDecodeError", KeyError), uncertain="os.error"))
    assert (options.failed, options.uncertain) == ((json.JSONDecodeError, KeyError), (OSError,))


@pytest.mark.parametrize(
    ("attributes", "said"),
    [
        ({"failed": "json.Eror"}, "failed has 'json.Eror'.*correct the name"),
        ({"uncertain": "json.loads"}, "expected the name of a class of exceptions"),
        ({"uncertain": "Error"}, "expected classes of exceptions"),
        ({"uncertain": "no_db.Error", "requires": {"no_db": "make no-db"}}, "to install: make no-db"),
    ],
)
def test_a_name_of_no_exception_is_refused_before_the_run(attributes, said):
    with pytest.raises(PlanError, match=said):
        Plan("set", ("none",), 1, system=word_of(described(**attributes)))


@pytest.mark.slow
def test_the_included_systems_load_without_their_libraries():
    program = """if True:
        import sys
        sys.modules.update(dict.fromkeys(["psycopg", "pymysql", "pymongo", "pika"]))
        from crosswind.harness.adapters.system import SYSTEMS, subject
        assert all(subject(name).workloads for name in SYSTEMS)
    """
    subprocess.run([sys.executable, "-c", program], check=True)


def test_a_start_script_is_not_run_to_learn_its_version(tmp_path):
    script = tmp_path / "db-3.1.4" / "server"
    script.parent.mkdir()
    script.write_text("#!/bin/sh\necho 9.9\n")
    script.chmod(0o755)
    assert version(str(script)) == "3.1.4"
