import asyncio
import io
import tarfile

import pytest

from crosswind.clusters.ssh.shipping import Shipping


class Machine:
    facts = {"python": "python3"}

    async def put(self, path, data):
        with tarfile.open(fileobj=io.BytesIO(data)) as archive:
            self.files = archive.getnames()

    async def ask(self, verb, **arguments):
        return {}


@pytest.mark.parametrize("folder", ["my project", "a (copy), b's", "größe=1"])
@pytest.mark.parametrize("word", ["{}", "--config={}", 'cat "{}" /no such/file', "a=1,b={},c=2"])
def test_a_file_in_a_command_is_copied_whatever_its_path(folder, word, tmp_path):
    file = tmp_path / folder / "db.conf"
    cluster = tmp_path / "cluster"
    machine = Machine()
    file.parent.mkdir()
    file.touch()
    argv, env = asyncio.run(
        Shipping(machine, cluster, ()).prepare(cluster / "n1", [word.format(file)], {"A": word.format(file)})
    )
    assert machine.files == [f"shipped{file}"]
    assert argv == [env["A"]] == [word.format(f"{cluster}/shipped{file}")]
