"""A DBOS workflow on a queue."""

import os
import signal
from pathlib import Path

from dbos import DBOS

DBOS(config={"name": "jobs", "system_database_url": os.environ["URL"], "run_admin_server": False})


@DBOS.workflow(name="job")
def job(path):
    Path(path).touch()


DBOS.launch()
DBOS.register_queue("default", polling_interval_sec=0.3)
print("worker is ready", flush=True)
signal.pause()
