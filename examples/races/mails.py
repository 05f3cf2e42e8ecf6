"""A Celery worker that welcomes new users."""

import os

import psycopg
from celery import Celery

app = Celery()
# With remote control, a timer sends requests to Redis. They would use up the worker's turns when an order is repeated.
app.conf.worker_enable_remote_control = False


@app.task
def welcome(name: str) -> None:
    with psycopg.connect(os.environ["DATABASE"], autocommit=True) as db:
        exists = db.execute("SELECT 1 FROM users WHERE name = %s", [name]).rowcount
        db.execute("INSERT INTO mails VALUES (%s, %s)", [name, "sent" if exists else "no such user"])
