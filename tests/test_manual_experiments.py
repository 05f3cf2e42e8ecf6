"""The examples of hunts, of the simulator and of the cluster's jobs do what the manual says.

Unlike the pages of test_manual.py, these need a running cluster, or smaller searches than the reader's.
"""

import re
import shlex
import shutil

import pytest

from tests.harness.by_hand.test_local_cluster import cluster_up
from tests.test_manual import BLOCK, ROOT, follow, run

pytestmark = pytest.mark.long

JOB_ID = re.compile(r"job-[\da-f]{8}")
HUNT_EXIT_CODES = {"PASS": 0, "INCOMPLETE": 0, "FAIL": 1, "UNKNOWN": 2, "VACUOUS": 3}
# {a part of a command of the simulator's page: a smaller search of the same kind}
SMALLER_SEARCHES = {
    "--seeds 1000 --all": "--seeds 5 --all",
    "--of scheduler ": "--of scheduler --mutant ignored-failure --repeats 1 ",
}


def logged_run(command, folder):
    code, output = run(command, folder)
    print(f"$ {command}\n{output[-2000:]}")
    return code, output


def test_hunts(tmp_path):
    assert run("crosswind new mydb.py", tmp_path)[0] == 0
    examples = list(follow("docs/database/hunt.md", tmp_path))
    assert any("FAIL" in shown for _, shown in examples)
    for command, shown in examples:
        # A hunt whose result is shown gets spare time for a busy machine. The others only have to reach a verdict.
        time_limit = "3m" if shown else "20s"
        code, output = logged_run(f"{command} --time-limit {time_limit} --jobs 1", tmp_path)
        (verdict,) = re.findall(rf"^({'|'.join(HUNT_EXIT_CODES)})  ", output, re.MULTILINE)
        assert code == HUNT_EXIT_CODES[verdict]
        if shown:
            assert f"\n{verdict}  " in shown
            assert re.search(r"^not-linearizable/\S*power-off", output, re.MULTILINE)
            for label in re.findall(r"^  \w+: ", shown, re.MULTILINE):
                assert label in output


def test_the_simulator(tmp_path):
    codes = []
    for command, shown in follow("docs/orchestrator/simulator.md", tmp_path):
        if "--cluster local" in command:
            continue  # Whether real processes show a planted bug depends on their timing.
        smaller_command = command
        for large, small in SMALLER_SEARCHES.items():
            smaller_command = smaller_command.replace(large, small)
        code, output = logged_run(smaller_command, tmp_path)
        codes.append(code)
        for text in re.findall(r"seed 1: [^;]*|\S+ needs \d+ of \d+ faults|same trace, verdict \w+", shown):
            assert text in output
    assert codes == [0, 1, 0, 1, 0, 1, 0]

    _, output = logged_run("crosswind sweep --mutant bugs.py:figure_8", tmp_path)
    assert "committed-old-term" in output


def test_the_jobs_of_the_cluster(tmp_path):
    # Somebody who has followed the page in this clone has left these folders.
    leftovers = shutil.ignore_patterns("books", "logs")
    folder = shutil.copytree(ROOT / "examples/mapreduce", tmp_path / "mapreduce", ignore=leftovers)
    (folder / "books").mkdir()
    # These words are as frequent as in the page's output.
    for word, count in {"the": 532, "of": 382, "to": 274}.items():
        (folder / "books" / word).write_text(f"{word}\n" * count)
    blocks = BLOCK.findall((ROOT / "docs/orchestrator/cluster-jobs.md").read_text(encoding="utf-8"))
    session = "".join(text for _, language, _, text in blocks if language == "console")
    *programs, script = [text for _, language, _, text in blocks if language == "python"]
    for name, program in zip(("wordcount.py", "join.py"), programs, strict=True):
        (folder / name).write_text(program)
    (folder / "script.py").write_text(script)

    directory = tmp_path / "cluster"
    prefix = f"export CROSSWIND_CLUSTER={shlex.quote(str(directory))}; "
    with cluster_up(directory):
        latest_job = ""
        for command, shown in re.findall(r"^\$ (.*)\n((?:(?!\$ ).*\n)*)", session, re.MULTILINE):
            code, output = logged_run(prefix + JOB_ID.sub(latest_job, command), folder)
            assert code == (1 if "failed after" in shown else 0)
            if " submit " in command:
                latest_job = JOB_ID.search(output)[0]
            if " output " in command:
                assert output == shown
            for text in re.findall(r"succeeded after|no fault is left|.* map raised .*", shown):
                assert text in output

        code, output = logged_run(prefix + "python script.py", folder)
        assert code == 0
        assert "succeeded" in output
