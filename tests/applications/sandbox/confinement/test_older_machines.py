"""What runs in the user's programs, on older kernels and Pythons."""

import ast
import sys
import tokenize
from contextlib import closing
from itertools import pairwise
from pathlib import Path

import pytest

from crosswind.applications.sandbox.confinement import copies
from crosswind.applications.sandbox.confinement.client import Sandbox
from crosswind.clusters.proxies.stacks.hooks import sitecustomize
from tests.applications.sandbox.confinement.machines import MACHINES


def test_the_hook_has_the_syntax_of_python_3_8():
    source = Path(sitecustomize.__file__)
    ast.parse(source.read_text(), feature_version=(3, 8))
    # The parser accepts `with (a as b, c):` for any version.
    with source.open("rb") as file:
        words = [token.string for token in tokenize.tokenize(file.readline)]
    assert ("with", "(") not in pairwise(words)


@pytest.mark.slow
def test_the_first_landlock_names_its_limit(tmp_path, monkeypatch):
    python = tmp_path / "python"
    python.write_text(f'#!/bin/sh\nexec {" ".join(MACHINES["copy"])} {sys.executable} "$@"')
    python.chmod(0o755)
    monkeypatch.setattr(sys, "executable", str(python))
    with closing(Sandbox([tmp_path])) as sandbox:
        monkeypatch.setattr(copies, "landlock_version", lambda: 2)
        assert not sandbox.limits()
        monkeypatch.setattr(copies, "landlock_version", lambda: 1)
        assert "Linux 5.19" in sandbox.limits()[0]
