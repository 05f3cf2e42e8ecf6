"""Measure MapReduce jobs: `make bench-jobs`, or `python -m benchmarks.jobs [--part PART] [--write]`.

The benchmark uses the same cluster as `crosswind cluster up`: three nodes, four workers, TLS and the object store.
Unless a table says otherwise, there is no delay between clouds. We time the whole command `crosswind cluster submit`.
The input is already in the store, and the workers have run a few tiny jobs to load their libraries.
To check each job's output, a plain Python loop computes the same result.

The input consists of copies of one file. Its vocabulary has 50,000 words, of which a few are common and most are
rare (Zipf's law).
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import json
import logging
import os
import string
import sys
import textwrap
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import accumulate
from pathlib import Path
from random import Random
from statistics import median
from tempfile import TemporaryDirectory

import psutil

from benchmarks import baseline_page
from crosswind._polling import until
from crosswind.clusters.orchestrator import object_store, sites
from crosswind.clusters.orchestrator.local import LocalCluster
from crosswind.harness.by_hand import in_processes
from crosswind.harness.by_hand.client import ClusterClient
from crosswind.harness.by_hand.jobs.job import Job
from crosswind.system.orchestrator.object_client import BUCKET

ROOT = Path(__file__).resolve().parents[1]
PAGE = ROOT / "benchmarks" / "jobs.md"
WORDCOUNT = str(ROOT / "examples" / "mapreduce" / "wordcount.py")
# The input has this many files, so both systems get the same eight pieces.
FILES = 8
VOCABULARY = 50_000
WORDS_PER_LINE = 12
ROUND_TRIPS_MS = (0, 50, 100, 200)
MAX_RATIO_TO_DASK = 1.2
MAX_WORKER_MB = 300
# This job has no `combine`, so its whole input goes through the shuffle.
SHUFFLE_ALL = """
def map(file, line):
    yield line.partition(" ")[0], line

def reduce(first_word, lines):
    return sum(1 for line in lines)
"""


@dataclass(frozen=True, slots=True)
class Corpus:
    """One file of text, and what a plain loop finds in it."""

    data: bytes
    words: Counter[str]
    first_words: Counter[str]


@dataclass(frozen=True, slots=True)
class Section:
    """A part of the page. `missed` describes the targets that were not met."""

    title: str
    text: str
    headings: Sequence[str]
    rows: Sequence[Sequence[object]]
    missed: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class Run:
    seconds: float
    job: Job


def make_corpus(size_bytes: int) -> Corpus:
    random = Random(1)
    vocabulary = [
        "".join(random.choices(string.ascii_lowercase, k=random.randint(2, 9))) for _ in range(VOCABULARY)
    ]
    weights = list(accumulate(1 / rank for rank in range(1, VOCABULARY + 1)))
    lines = []
    words: Counter[str] = Counter()
    first_words: Counter[str] = Counter()
    while size_bytes > 0:
        line = random.choices(vocabulary, cum_weights=weights, k=WORDS_PER_LINE)
        words.update(line)
        first_words[line[0]] += 1
        lines.append(" ".join(line) + "\n")
        size_bytes -= len(lines[-1])
    return Corpus("".join(lines).encode(), words, first_words)


@dataclass
class Session:
    """A running cluster, and the inputs in its store."""

    cluster: LocalCluster
    client: ClusterClient
    directory: Path
    corpus: Corpus
    _uploaded: set[int] = field(default_factory=set)

    def megabytes(self, files: int) -> str:
        return f"{files * len(self.corpus.data) / 1e6:,.0f} MB"

    def input_prefix(self, files: int) -> str:
        """Return the prefix of an input with this many files. Upload it first, if necessary."""
        prefix = f"input-{files}/"
        if files not in self._uploaded:
            store = self.client.store()
            for number in range(files):
                store.put_object(Bucket=BUCKET, Key=f"{prefix}{number}.txt", Body=self.corpus.data)
            self._uploaded.add(files)
        return prefix

    def check(self, counts: Mapping[str, int], of_one_file: Counter[str], files: int) -> None:
        if counts != {word: count * files for word, count in of_one_file.items()}:
            sys.exit("a result differs from that of a plain loop")

    async def submit(
        self, program: str, files: int, *flags: str, expected: Counter[str] | None = None
    ) -> Run:
        """Run the command, and check its output. By default, that must be the counts of all words."""
        source = f"s3://{BUCKET}/{self.input_prefix(files)}"
        command = ("crosswind", "cluster", "submit", f"--cluster={self.directory}", program, source, *flags)
        seconds, printed = await _time_module(command)
        job_id = printed.split()[0]
        self.check(dict(self.client.jobs.output(job_id)), expected or self.corpus.words, files)
        return Run(seconds, self.client.jobs.get(job_id))

    async def warm_up(self) -> None:
        """Run tiny jobs until each worker has had a task, and so has loaded the store's client."""
        self.client.store().put_object(Bucket=BUCKET, Key="warm-up.txt", Body=b"a\n" * 8)
        cold_workers = set(self.cluster.workers)
        # With the placement `nearest`, some workers never get a task.
        for _ in range(3):
            job = self.client.jobs.submit("wordcount", f"s3://{BUCKET}/warm-up.txt", split_bytes=2)
            job = await asyncio.to_thread(self.client.jobs.wait, job.id, timeout_s=120)
            cold_workers -= {attempt.worker for attempt in job.attempts}
            if not cold_workers:
                return

    async def set_round_trip(self, round_trip_ms: int) -> None:
        links = sites.cross_cloud(
            sites.dials(self.cluster.nodes, self.cluster.workers, self.cluster.services)
        )
        await self.cluster.delay(sorted(set(links)), round_trip_ms / 2, 0)


@contextlib.asynccontextmanager
async def running(corpus: Corpus, placement: str = "any") -> AsyncIterator[Session]:
    with TemporaryDirectory(prefix="crosswind-jobs-") as name:
        directory = Path(name)
        async with in_processes.running(
            directory, cross_cloud_ms=0, env={"JOB_PLACEMENT": placement}
        ) as cluster:
            with ClusterClient(directory, timeout_s=60) as client:
                session = Session(cluster, client, directory, corpus)
                await session.warm_up()
                yield session


async def _time_module(command: Sequence[str], env: Mapping[str, str] | None = None) -> tuple[float, str]:
    """Run `python -m`, and return its seconds and its output."""
    started_s = time.monotonic()
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-m", *command, cwd=ROOT, env=env, stdout=asyncio.subprocess.PIPE
    )
    printed, _ = await process.communicate()
    if process.returncode != 0:
        sys.exit(f"`{' '.join(command)}` has failed:\n{printed.decode()}")
    return time.monotonic() - started_s, printed.decode()


# Beside Dask.


async def beside_dask(session: Session, rounds: int) -> Section:
    programs = {"words": WORDCOUNT, "batches": "wordcount"}
    ours_s = {
        style: median([(await session.submit(program, FILES)).seconds for _ in range(rounds)])
        for style, program in programs.items()
    }
    # Stop our cluster while Dask is measured, so that Dask need not share the cores with our idle processes.
    processes = [*session.cluster.nodes, *session.cluster.workers]
    await session.cluster.stop_nodes(processes)
    dask_s = await _time_dask(session, list(programs), rounds)
    await session.cluster.start_nodes(processes)
    await session.warm_up()

    labels = {
        "words": "word by word: `wordcount.py`, and a bag's `frequencies`",
        "batches": "a `Counter` for many lines: the built-in job, and `delayed`",
    }
    ratios = {style: ours_s[style] / dask_s[style] for style in programs}
    return Section(
        "Beside Dask",
        f"The job counts the words in {session.megabytes(FILES)} of text."
        f" Each figure is the median of {rounds} runs. Dask has four worker"
        " processes with one thread each, which are started beforehand. They read the same object store"
        " directly, while our workers read it through the local cluster's proxies. In the first row, both"
        " programs handle one word at a time. In the second row, they count a batch of lines at once. Each row"
        " names our program first, and then the Dask API. The ratio is our time divided by Dask's.",
        ("program", "Crosswind", "Dask", "ratio"),
        [(labels[style], _s(ours_s[style]), _s(dask_s[style]), f"{ratios[style]:.2f}") for style in programs],
        [
            f"counting in {style} takes {ratio:.2f} times as long as with Dask"
            for style, ratio in ratios.items()
            if ratio > MAX_RATIO_TO_DASK
        ],
    )


async def _time_dask(session: Session, styles: Sequence[str], rounds: int) -> dict[str, float]:
    """Return {style: the median seconds of the whole command}."""
    import distributed

    from benchmarks import jobs_dask

    variables = object_store.worker_environment(session.cluster.grpc_address(object_store.NAME))
    variables |= {"AWS_ENDPOINT_URL": variables["MINIO_ENDPOINT"], "AWS_DEFAULT_REGION": "us-east-1"}
    store = session.client.store()
    seconds: dict[str, list[float]] = {style: [] for style in styles}
    with (
        distributed.LocalCluster(  # type: ignore[no-untyped-call]
            n_workers=len(session.cluster.workers),
            threads_per_worker=1,
            host="127.0.0.1",
            dashboard_address="127.0.0.1:0",
            env=variables,
            silence_logs=logging.ERROR,
        ) as dask_cluster,
        distributed.Client(dask_cluster) as dask_client,  # type: ignore[no-untyped-call]
    ):
        dask_client.run(jobs_dask.warm_up)
        for style in styles:
            for _ in range(rounds):
                store.delete_object(Bucket=BUCKET, Key="dask.json")
                arguments = (dask_cluster.scheduler_address, style, session.input_prefix(FILES), "dask.json")
                took_s, _printed = await _time_module(
                    ("benchmarks.jobs_dask", *arguments), os.environ | variables
                )
                counts = json.load(store.get_object(Bucket=BUCKET, Key="dask.json")["Body"])
                session.check(counts, session.corpus.words, FILES)
                seconds[style].append(took_s)
    return {style: median(times_s) for style, times_s in seconds.items()}


# Growth and memory.


async def growth(session: Session) -> Section:
    shuffle_all = session.directory / "shuffle_all.py"
    shuffle_all.write_text(SHUFFLE_ALL, encoding="utf-8")
    cases = [
        ("word count", WORDCOUNT, FILES, session.corpus.words),
        ("word count", WORDCOUNT, 10 * FILES, session.corpus.words),
        ("all lines through the shuffle", str(shuffle_all), 3 * FILES, session.corpus.first_words),
    ]
    # The workers are running already, so `start_nodes` only reports their pids.
    workers = await session.cluster.start_nodes(session.cluster.workers)
    pids = [report["pid"] for report in workers.values() if report["pid"] is not None]

    rows = []
    missed = []
    for label, program, files, expected in cases:
        session.input_prefix(files)  # This uploads the input, before the measurement begins.
        submission = asyncio.create_task(session.submit(program, files, expected=expected))
        peak_mb = 0.0
        while not submission.done():
            peak_mb = max(peak_mb, *map(_worker_megabytes, pids))
            await asyncio.wait([submission], timeout=0.25)
        seconds = submission.result().seconds
        speed = files * len(session.corpus.data) / 1e6 / seconds
        rows.append((label, session.megabytes(files), _s(seconds), f"{speed:.1f} MB/s", f"{peak_mb:.0f} MB"))
        if peak_mb > MAX_WORKER_MB:
            missed.append(f"{label}: a worker took {peak_mb:.0f} MB")
    return Section(
        "Growth and memory",
        "A worker's memory is the sum of three parts: the resident size of the worker, the resident size of"
        " the process that starts its tasks, and the memory that the running task shares with no other"
        " process. The sum is sampled four times a second. The job"
        " in the last row sends its whole input from the map tasks to the reduce tasks. That transfer is"
        " called the shuffle.",
        ("job", "input", "time", "speed", "a worker's peak memory"),
        rows,
        missed,
    )


def _worker_megabytes(pid: int) -> float:
    worker = psutil.Process(pid)
    size_bytes = worker.memory_info().rss
    with contextlib.suppress(psutil.NoSuchProcess):
        for launcher in worker.children():
            size_bytes += launcher.memory_info().rss
            size_bytes += sum(task.memory_full_info().uss for task in launcher.children())
    return float(size_bytes / 1e6)


# Faults.


async def faults(session: Session) -> Section:
    runs = {"none": await session.submit(WORDCOUNT, FILES)}
    await session.set_round_trip(50)
    runs["50 ms between clouds, there and back"] = await session.submit(WORDCOUNT, FILES)
    await session.set_round_trip(0)
    runs["the leader is killed"] = await _submit_and_kill(session, with_worker=False)
    runs["the leader and a busy worker are killed"] = await _submit_and_kill(session, with_worker=True)
    await session.warm_up()

    rows = []
    for label, run in runs.items():
        repeated = sum(attempt.state != "finished" for attempt in run.job.attempts)
        rows.append((label, _s(run.seconds), f"{run.seconds - runs['none'].seconds:+.1f} s", repeated))
    return Section(
        "Failover and distance",
        f"Each row is one word count of {session.megabytes(FILES)}. Processes are killed when half of the map"
        " tasks have finished, and stay down until the job has ended. The cost is the extra time, compared"
        " with the first row. A lost attempt is an execution of a task that started but did not finish.",
        ("fault", "time", "cost", "lost attempts"),
        rows,
    )


async def _submit_and_kill(session: Session, *, with_worker: bool) -> Run:
    def busy_worker() -> str | None:
        """Return a worker that runs a map, once half of the maps have finished."""
        newest = session.client.jobs.list()[-1]
        maps = newest.phases[0]
        if newest.has_ended or 2 * maps.finished_tasks < maps.tasks:
            return None
        attempts = reversed(session.client.jobs.get(newest.id).attempts)
        return next((attempt.worker for attempt in attempts if attempt.state == "running"), None)

    submission = asyncio.create_task(session.submit(WORDCOUNT, FILES))
    worker: str | None = await until(
        lambda: asyncio.to_thread(busy_worker), 120, 0.1, what="half of the maps"
    )
    leader = await session.cluster.leader()
    if worker is None or leader is None or submission.done():
        sys.exit("the kill did not meet a running job; use a larger --megabytes")
    victims = [leader, worker] if with_worker else [leader]
    await session.cluster.kill(victims, lose_unsynced=False)
    run = await submission
    await session.cluster.start_nodes(victims)
    return run


# Placement.


async def placements(corpus: Corpus) -> Section:
    runs = {}
    for placement in ("any", "nearest"):
        async with running(corpus, placement) as session:
            size = session.megabytes(1)
            for round_trip_ms in ROUND_TRIPS_MS:
                await session.set_round_trip(round_trip_ms)
                runs[placement, round_trip_ms] = await session.submit(WORDCOUNT, 1)

    rows = []
    for round_trip_ms in ROUND_TRIPS_MS:
        pair = (runs["any", round_trip_ms], runs["nearest", round_trip_ms])
        crossed = [f"{run.job.cross_cloud_bytes / 1e6:.1f} MB" for run in pair]
        rows.append((f"{round_trip_ms} ms", *(_s(run.seconds) for run in pair), *crossed))
    return Section(
        "Placement",
        f"Each cell is one word count of {size}. The placement decides which workers get tasks: `any` uses all"
        " four, and `nearest` only the two in the same cloud as the object store. The last two columns show"
        " how much data the job moved between clouds. All workers share this machine's cores, so four may not"
        " be faster than two. The links between clouds add delay, but do not limit the bandwidth. Even"
        " `nearest` slows down as the round trip grows, because the leader needs a reply from another cloud"
        " for each Raft commit.",
        (
            "round trip",
            "time, `any`",
            "time, `nearest`",
            "between clouds, `any`",
            "between clouds, `nearest`",
        ),
        rows,
    )


# The page.


def _s(seconds: float) -> str:
    return f"{seconds:.1f} s"


def markdown(section: Section) -> str:
    rows = [section.headings, ["---"] * len(section.headings), *section.rows]
    table = "\n".join(f"| {' | '.join(map(str, row))} |" for row in rows)
    return f"## {section.title}\n\n{textwrap.fill(section.text, 120)}\n\n{table}\n"


def page(conditions: baseline_page.Conditions, sections: Sequence[Section]) -> str:
    command = " ".join(["python -m benchmarks.jobs", *sys.argv[1:]])
    head = (
        f"Written by `{command}` on {conditions.date}: {conditions.cpus} cores, {conditions.kernel},"
        f" Python {conditions.python}, {object_store.description()}, load average {conditions.load} at the start."
    )
    _summary, _, method = (__doc__ or "").partition("\n\n")
    return "\n".join(
        [f"# MapReduce jobs\n\n{textwrap.fill(head, 120)}\n\n{method}", *map(markdown, sections)]
    )


async def measure(parts: Sequence[str], megabytes: float, rounds: int) -> list[Section]:
    corpus = make_corpus(int(megabytes * 1e6 / FILES))
    on_one_cluster: dict[str, Callable[[Session], Awaitable[Section]]] = {
        "dask": lambda session: beside_dask(session, rounds),
        "growth": growth,
        "faults": faults,
    }
    sections = []
    if chosen := [part for part in on_one_cluster if part in parts]:
        async with running(corpus) as session:
            for part in chosen:
                sections.append(await on_one_cluster[part](session))
                print(markdown(sections[-1]), flush=True)
    if "placement" in parts:
        sections.append(await placements(corpus))
        print(markdown(sections[-1]), flush=True)
    return sections


def main() -> int:
    """Run the benchmark. Return 1 if a target was missed."""
    all_parts = ("dask", "growth", "faults", "placement")
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--part", action="append", choices=all_parts, help="may be repeated; default: all")
    parser.add_argument(
        "--megabytes", type=float, default=200, help="growth takes ten times as much; default: 200"
    )
    parser.add_argument("--rounds", type=int, default=2, help="runs of each program beside Dask; default: 2")
    parser.add_argument("--write", action="store_true", help=f"write {PAGE.relative_to(ROOT)}")
    options = parser.parse_args()

    conditions = baseline_page.Conditions.now()
    sections = asyncio.run(measure(options.part or all_parts, options.megabytes, options.rounds))
    if options.write:
        baseline_page.write(PAGE, page(conditions, sections))
    missed_targets = [target for section in sections for target in section.missed]
    for target in missed_targets:
        print(f"Missed: {target}.")
    return 1 if missed_targets else 0


if __name__ == "__main__":
    sys.exit(main())
