"""Shows, without Crosswind, that one killed process can leave a Celery chord unfinished.

Needs Celery, redis-py and redis-server. Run it in its own folder: python celery_stuck_chord.py
"""

import os
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from celery import Celery, chord, signals
from celery.exceptions import TimeoutError as ResultTimeout

WAIT_S = 60
# The worker imports this file too, and inherits the folder.
if "CHORD_FOLDER" not in os.environ:
    os.environ["CHORD_FOLDER"] = tempfile.mkdtemp()
FOLDER = Path(os.environ["CHORD_FOLDER"])
SOCKET = FOLDER / "redis.sock"

app = Celery(broker=f"redis+socket://{SOCKET}", backend=f"redis+socket://{SOCKET}")
app.conf.task_acks_late = True
app.conf.task_reject_on_worker_lost = True


def die_once(moment: str) -> None:
    """Kill this process if a file with the name of this moment asks for it."""
    request = FOLDER / moment
    if request.exists():
        request.unlink()
        os.kill(os.getpid(), signal.SIGKILL)


@app.task(name="copy")
def copy(record: int) -> int:
    die_once("during a task")
    return record


@app.task(name="collect")
def collect(records: list[int]) -> list[int]:
    return records


@signals.before_task_publish.connect(sender="collect")
def before_callback(**_: object) -> None:
    die_once("before sending the callback")


def run_chord(moment: str) -> None:
    (FOLDER / moment).touch()
    result = chord([copy.s(1), copy.s(2)])(collect.s())
    try:
        outcome = result.get(WAIT_S)
    except ResultTimeout:
        outcome = f"still {result.state} after {WAIT_S} s"
    assert not (FOLDER / moment).exists(), "no process was killed"
    print(f"killed {moment}: {outcome}")
    result.forget()


def main() -> None:
    redis_command = ["redis-server", "--port", "0", "--unixsocket", str(SOCKET), "--save", ""]
    worker_command = [
        sys.executable,
        "-m",
        "celery",
        "-A",
        "celery_stuck_chord",
        "worker",
        "-c",
        "1",
        "-l",
        "info",
    ]
    with (FOLDER / "log").open("w") as log:
        redis = subprocess.Popen(redis_command, stdout=log)
        worker = subprocess.Popen(worker_command, stdout=log, stderr=log)
    try:
        app.connection().ensure_connection(max_retries=5)
        run_chord("during a task")
        run_chord("before sending the callback")
    finally:
        for process in (worker, redis):
            process.terminate()
            process.wait()
    print(f"the worker's log: {FOLDER / 'log'}")


if __name__ == "__main__":
    main()
