"""A Dramatiq actor. Maintenance runs at every command, and counts a worker as dead after 3 s."""

import os
from pathlib import Path

import dramatiq
from dramatiq.brokers.redis import RedisBroker

broker = RedisBroker(url=os.environ["URL"], heartbeat_timeout=3000, maintenance_chance=10**6)
dramatiq.set_broker(broker)


@dramatiq.actor
def job(path):
    Path(path).touch()
