"""A server's data is initialised once, and later nodes get a copy."""

import subprocess
import tempfile
from pathlib import Path

import pytest

from crosswind.system.servers.templates import copying

# Each real setup writes another number.
SETUP = [
    "sh",
    "-c",
    'mkdir -m 700 data && echo $$ "$@" >data/made && touch data/auto.cnf && [ ! -e ../fails ]',
]


@pytest.fixture
def made(tmp_path, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    (tmp_path / "server").write_text("version 1")

    def made(settings="", more=()):
        node = Path(tempfile.mkdtemp())
        subprocess.run([*copying(SETUP, tmp_path / "server", settings), *more], cwd=node, check=True)
        assert (node / "data").stat().st_mode & 0o777 == 0o700
        return (node / "data/made").read_text()

    return made


@pytest.mark.slow
def test_only_the_same_server_with_the_same_settings_gets_a_copy(made, tmp_path):
    first = made()
    assert made() == first
    assert len(list(tmp_path.glob("*/data/auto.cnf"))) == 1
    assert made("other settings") != first
    assert "--checksums" in made(more=["sh", "--checksums"])
    assert made() == first
    (tmp_path / "server").write_text("version 1.1")
    assert made() != first


@pytest.mark.slow
def test_a_failed_setup_and_a_damaged_template_are_not_copied(made, tmp_path):
    (tmp_path / "fails").touch()
    with pytest.raises(subprocess.CalledProcessError):
        made()
    assert not list(tmp_path.glob("*/*.tar"))
    (tmp_path / "fails").unlink()
    first = made()
    [template] = tmp_path.glob("*/*.tar")
    template.write_bytes(template.read_bytes()[:1100])
    assert first != made() == made()


@pytest.mark.slow
def test_a_folder_that_others_can_write_is_not_used(made, tmp_path):
    first = made()
    next(tmp_path.glob("crosswind-templates-*")).chmod(0o777)
    assert len({first, made(), made()}) == 3
