"""A Celery application with late acknowledgements, which should deliver each job at least once."""

from pathlib import Path

from celery import Celery

app = Celery(task_acks_late=True, task_reject_on_worker_lost=True)
# Redeliver after seconds instead of an hour, so that a test can tell a late job from a lost one.
app.conf.broker_transport_options = {
    "visibility_timeout": 2,
    "unacked_restore_interval": 1,
    "unacked_restore_throttle": 1,
    "unacked_mutex_expire": 2,
}


@app.task
def invoice(path: str) -> None:
    Path(path).touch()
