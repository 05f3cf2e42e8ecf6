"""Performs experiments on a cluster, and returns what each has shown."""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import nullcontext, suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import assert_never

from crosswind._log import waiting_for
from crosswind.applications.explore.running.attempt import stalls
from crosswind.applications.explore.running.cluster import Cluster
from crosswind.applications.explore.running.stopwatch import timed
from crosswind.applications.explore.running.traffic import workers_of
from crosswind.applications.judgement import experiments as do
from crosswind.applications.judgement.actions import NotJudged, folder
from crosswind.applications.judgement.executor.client import Client
from crosswind.applications.judgement.executor.file_noise import FileNoise, of_files
from crosswind.applications.judgement.executor.jobs import enqueue, requeue
from crosswind.applications.judgement.executor.timers import find_timers
from crosswind.applications.judgement.executor.watching import idle, wait, watch
from crosswind.applications.judgement.experiments import Experiment, FileProbe, Layout, Observation
from crosswind.applications.judgement.model.waits import WORKER_QUIET_S
from crosswind.applications.judgement.settings import Settings
from crosswind.applications.stores import Stores, gaps_of, stores_of
from crosswind.applications.stores.file_places import places_of
from crosswind.applications.stores.file_store import Files
from crosswind.harness.scripted import App, Crashed


@dataclass(frozen=True, slots=True)
class LoginSite:
    """What `Credentials.refresh` needs to log in. pause_s: how long a login may pause between its writes"""

    app: App
    stores: Stores
    pause_s: float


class Executor:
    """The only object that touches the application and its stores.

    gaps:          the data that cannot be read or reset, also on earlier clusters
    keeps_cluster: whether the cases have ids and snapshots of this cluster, so that no other cluster can run them
    """

    layout: Layout
    stores: Stores

    def __init__(self, cluster: Cluster, settings: Settings, *, keeps_cluster: bool = False) -> None:
        self.cluster = cluster
        self.gaps: list[str] = []
        self.keeps_cluster = keeps_cluster
        self._settings = settings
        self._client = Client(cluster, settings)
        self._has_started = False
        # The restarts and the number of exits that no observation has reported yet.
        self._restarted: list[str] = []
        self._reported_exits = 0

    def perform(self, experiment: Experiment) -> Observation:
        """Perform one experiment. Raises Crashed, StoreError and NotJudged."""
        began_s = time.monotonic()
        if isinstance(experiment, do.Start) and self.cluster.is_running:
            return Observation(experiment, began_s, began_s, time.time())
        has_deadline = isinstance(experiment, (do.Send, do.Faulted, do.Ordered, do.Wait))
        with stalls() if has_deadline else nullcontext(list[float]()) as stalls_s:
            seen = self._observe(experiment)
        exits = self.cluster.app.restarts[self._reported_exits :] if self.cluster.is_running else []
        self._reported_exits += len(exits)
        restarted = tuple(self._restarted)
        self._restarted.clear()
        return replace(
            seen,
            began_s=seen.began_s or began_s,
            ended_s=seen.ended_s or time.monotonic(),
            clock_s=time.time(),
            stall_s=max(stalls_s, default=0.0),
            restarted=restarted,
            exits=tuple(entry["node"] for entry in exits),
        )

    def _observe(self, experiment: Experiment) -> Observation:  # noqa: PLR0911, PLR0912 - one case for each kind
        cluster = self.cluster
        match experiment:
            case do.Start():
                self._start()
                return Observation(experiment, layout=self.layout)
            case do.Stop():
                with suppress(Crashed):
                    cluster.end()
            case do.Reset():
                self._reset(experiment)
            case do.Restart():
                self._restart(self.layout.programs)
            case do.ExpireCredentials(credentials, were_refused):
                return Observation(experiment, has_effect=credentials.expire(were_refused=were_refused))
            case do.Send():
                return self._client.send(experiment)
            case do.Faulted():
                return self._client.send_with_fault(experiment)
            case do.Release():
                self._client.release()
            case do.Ordered():
                return self._client.send_in_order(experiment)
            case do.Wait():
                return wait(experiment, cluster, self.stores)
            case do.Idle():
                return idle(experiment, cluster, self.stores)
            case do.Watch():
                return watch(experiment, cluster, self.stores)
            case do.Pause(seconds):
                time.sleep(seconds)
            case do.Read():
                cluster.traffic.read()
                return Observation(
                    experiment, state=self.stores.read(), messages=tuple(cluster.traffic.messages)
                )
            case do.ReadLogs():
                logs = cluster.logs(self.layout.programs)
                return Observation(experiment, messages=tuple(cluster.traffic.messages), logs=logs)
            case do.ExpireKeys(tables):
                self.stores.expire(tables)
            case do.RaiseCounters(table, amount):
                keys = tuple(self.stores.raise_counters(table, amount))
                return Observation(experiment, state=self.stores.read(), keys=keys)
            case do.KeepRowOrder(tables):
                return Observation(experiment, has_effect=self.stores.keep_order(tables))
            case do.Verify(will_repeat):
                return Observation(experiment, has_effect=bool(self.stores.verify(will_repeat=will_repeat)))
            case do.MuteFiles():
                return self._mute_files(experiment)
            case do.LookForStrangers(closely):
                cluster.look_for_strangers(closely=closely)
            case do.TakeSnapshot():
                return Observation(experiment, snapshot=self.stores.snapshot(), state=self.stores.read())
            case do.Restore(snapshot):
                self.stores.restore(snapshot)
            case do.Enqueue():
                return enqueue(experiment, cluster.app, self.stores, self._client.send)
            case do.Requeue():
                return requeue(experiment, cluster.app, self.stores)
            case do.FindTimers():
                return find_timers(experiment, cluster)
            case do.TakeTurns():
                return self._client.take_turns(experiment, self.stores)
            case do.Locate():
                raise TypeError("a case finds its start by other experiments, so the session performs Locate")
            case _:
                assert_never(experiment)
        return Observation(experiment)

    def _start(self) -> None:
        if self.keeps_cluster and self._has_started:
            raise NotJudged(
                "the application has stopped, and the recording cannot be replayed on a new cluster"
            )
        cluster = self.cluster
        rules = self._settings.rules
        cluster.start()
        self._has_started = True
        self._reported_exits = 0

        app = cluster.app
        stores = stores_of(app)
        kinds = {app.roles.get(store.name, store.name): store.kind for store in stores}
        programs = tuple(node for node, role in app.roles.items() if role not in {*kinds, *app.external})
        self.layout = Layout(kinds, programs, frozenset(workers_of(app) - kinds.keys()))
        client_files = folder(app)
        if rules.prepare:
            rules.prepare(app)
            time.sleep(rules.quiet_s or (WORKER_QUIET_S if self.layout.workers else 0))

        places = places_of(app)
        open_files = (
            partial(Files, places, partial(self._restart, programs), rules.ignore) if places else None
        )
        self.stores = cluster.stack.enter_context(Stores(stores, [client_files], open_files))
        self._file_noise = FileNoise(app, self.stores, programs)
        self.gaps += gaps_of(app)
        cluster.stack.callback(self.gaps.extend, self.stores.gaps)

    @timed("resets")
    def _reset(self, reset: do.Reset) -> None:
        self.cluster.app.settle()
        if reset.roles:
            self.stores.reset(reset.start)  # a service may fill its cache when it starts
            self._restart(reset.roles)
        start = reset.start
        if reset.credentials:
            start = reset.credentials.refresh(LoginSite(self.cluster.app, self.stores, reset.pause_s), start)
        if start is not reset.start or not reset.roles:
            self.stores.reset(start)
        self.cluster.traffic.begin()

    @timed("restarts")
    @waiting_for("the services to restart")
    def _restart(self, nodes: Sequence[str]) -> None:
        if not nodes:
            return
        with self.cluster.app.killed(*nodes):
            self.cluster.traffic.read()
        self.cluster.traffic.background.pollers.note_restart(time.monotonic())
        self._restarted += nodes

    def _mute_files(self, experiment: do.MuteFiles) -> Observation:
        files = self.stores.files
        noise = self._file_noise
        if not files:
            return Observation(experiment)
        has_muted = False
        match experiment.probe:
            case FileProbe.NEW_CLUSTER if files.has_open_files or of_files(self.stores.read()):
                has_muted = noise.at_rest()
                self.stores.reset()
            case FileProbe.AFTER_CONTROL:
                has_muted = noise.at_rest()
            case FileProbe.AFTER_TRIAL if of_files(self.stores.read()):
                has_muted = noise.at_rest()
                has_muted |= noise.at_start(partial(self._restart, self.layout.programs))
            case FileProbe.AMONG_RUNS:
                has_muted = noise.in_runs(experiment.states)
        muted = tuple(filter(files.is_muted, experiment.known)) if has_muted else ()
        return Observation(experiment, state=muted, has_effect=has_muted)
