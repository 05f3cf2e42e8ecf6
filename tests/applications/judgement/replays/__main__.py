"""Records the scenes that are named, or all of them."""

import sys
from contextlib import closing
from functools import partial

import crosswind
from crosswind.applications.explore.running.cluster import Cluster
from crosswind.applications.judgement.executor.executor import Executor
from crosswind.applications.judgement.experiments import Observation
from crosswind.applications.judgement.session import Session
from crosswind.harness.scripted.app import without_delay
from tests.applications.judgement.replays import tape
from tests.applications.judgement.replays.scenes import SCENES, SETTINGS


def record(name):
    scene = SCENES[name]
    cluster = Cluster(partial(without_delay, partial(crosswind.start, scene.roles())), SETTINGS.late_s)
    log = []
    session = Session(Executor(cluster, SETTINGS), SETTINGS, log.append)
    with closing(cluster.stack):
        trial = session.run(scene.steps(session.model)).first.run.trial
    tape.write(name, [entry for entry in log if isinstance(entry, Observation)])
    print(f"{name}: {trial.name}: {trial.outcome}, {trial.finding and trial.finding.name}", flush=True)


for scene_name in sys.argv[1:] or SCENES:
    record(scene_name)
