"""The recipe in .devcontainer/ runs the application guide without privileges, and the doctor's flags are enough."""

import json
import os
import re
import subprocess
from contextlib import contextmanager
from pathlib import Path

import pytest

pytestmark = [pytest.mark.docker(images=False), pytest.mark.long]
ROOT = Path(__file__).parent.parent
RECIPE = ROOT / ".devcontainer"


def docker(*words, code=0):
    done = subprocess.run(["docker", *words], capture_output=True, text=True, check=False)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout.strip()


@contextmanager
def container(image, *flags):
    name = docker("run", "--detach", "--init", *flags, image, "sleep", "1800")
    try:
        yield name
    finally:
        docker("rm", "--force", name)


@pytest.fixture(scope="module")
def image():
    """Return the recipe's image, after the command that a dev container runs first."""
    from compose.images import _base_image

    arguments = [
        f"--build-arg=BASE_IMAGE={_base_image(os.environ)}",
        f"--build-arg=USER_ID={os.getuid() or 1000}",
    ]
    built = docker("build", "--quiet", *arguments, str(RECIPE))
    install = json.loads((RECIPE / "devcontainer.json").read_text())["postCreateCommand"]
    with container(built, f"--volume={ROOT}:/work:ro") as name:
        docker("exec", "--workdir=/work", name, "sh", "-c", install)
        installed = docker("commit", name)
    yield installed
    docker("rmi", "--no-prune", installed)


def test_the_application_guide_runs_without_privileges(image):
    blocks = re.findall(
        r"```python\n(.*?)```", (ROOT / "docs/application/applications.md").read_text(), re.DOTALL
    )
    with container(image) as name:
        assert docker("exec", name, "id", "-u") != "0"
        for file, text in zip(("tasks.py", "test_shop.py"), blocks, strict=False):
            docker("exec", name, "sh", "-c", f'printf %s "$0" >{file}', text)
        said = docker("exec", name, "pytest", "-s", "test_shop.py", code=1)
    assert re.search(r"FAIL +lose-reply +worker -> redis: BRPOP -> ok", said), said
    assert re.search(r"ok +lose-reply +client -> redis: LPUSH -> ok", said), said


@pytest.mark.parametrize(
    ("need", "run"),
    [
        ("clocks", "--nemesis=clock"),
        ("namespaces", "--nemesis=partition --network=hosts"),
        ("FUSE", "--nemesis=power-off"),
    ],
)
def test_the_flags_that_the_doctor_names_are_enough(image, need, run):
    doctor = ["crosswind", "doctor", f"--require={need}"]
    said = docker("run", "--rm", image, *doctor, code=int(need != "clocks"))
    flags = " ".join(re.findall(r"`(--.*?)`", said)).split()
    with container(image, *flags) as name:
        if "/dev/fuse" in flags:  # the container's copy has the mode of the host's, and some keep it for root
            docker("exec", "--user=root", name, "chmod", "666", "/dev/fuse")
        docker("exec", name, *doctor)
        # Redis may lose writes under these faults. Only their proof matters here.
        command = f"crosswind run --system=redis --workload=register --seed=1 {run} >&2"
        said = docker(
            "exec", name, "sh", "-c", f"{command}; crosswind judge reports/runs/latest --format=json; true"
        )
    (coverage,) = [verdict for verdict in json.loads(said)["verdicts"] if verdict["checker"] == "coverage"]
    assert coverage["valid"] == "yes", coverage
