# `make` shows what there is. Only Python 3.11+, make and git are needed; uv is used where it is present.
PYTHON ?= python3
VENV := .venv
BIN := $(VENV)/bin
PROTOS := $(wildcard proto/*.proto)
# Without compiled files every process of a cluster, and every start of pytest, would compile all of Crosswind again.
unexport PYTHONDONTWRITEBYTECODE

.PHONY: help help-bench setup nemesis nemesis-docker baseline bench-matrix bench-runs bench-recall bench-raft-store bench-sharded-store bench-checkers bench-first-failure bench-state bench-compose bench-sim bench-shrink bench-failover bench-jobs bench-long-life test test-rest test-systems test-docker test-cpu test-slow test-long test-all coverage lint docs proto wheel engine build clean clean-docker \
	sim-up sim-down sim-reset sim-ps sim-logs sim-sizes sim-ping

FOR_USERS := nemesis sim-up sim-down test
FOR_CONTAINERS := engine build nemesis-docker sim-ps sim-logs sim-ping sim-sizes sim-reset clean-docker
FOR_CONTRIBUTORS := setup lint docs test-all coverage proto wheel clean help-bench
describe = for target in $(1); do sed -n "s/^\($$target\):.*\#\# /  \1	/p" Makefile; done | expand -t 23

help:
	@$(call describe,$(FOR_USERS))
	@printf '\nThe cluster in containers:\n'
	@$(call describe,$(FOR_CONTAINERS))
	@printf '\nWorking on Crosswind:\n'
	@$(call describe,$(FOR_CONTRIBUTORS))

help-bench: ## list the benchmarks
	@$(call describe,baseline 'bench-[a-z-]*')

setup: $(VENV)/.done ## make .venv with everything that working on Crosswind needs

$(VENV)/.done: pyproject.toml constraints.txt scripts/setup.sh
	@PYTHON="$(PYTHON)" VENV="$(VENV)" sh scripts/setup.sh dev
	@touch $(VENV)/.run $@

$(VENV)/.run: pyproject.toml constraints.txt scripts/setup.sh
	@PYTHON="$(PYTHON)" VENV="$(VENV)" sh scripts/setup.sh
	@touch $@

nemesis: $(VENV)/.run ## test the orchestrator under faults: in the simulator, and on local processes
	$(BIN)/pytest -m nemesis -n 2

nemesis-docker: setup ## the real runs in containers, with delays in place of the scenarios (needs a Docker engine: make engine)
	@$(COMPOSE) build
	$(BIN)/pytest -m nemesis --cluster=docker

baseline: setup ## measure commits and failovers at several distances, beside etcd, into docs/benchmarks/baseline.md (6 minutes)
	$(BIN)/python benchmarks/baseline.py $(BENCH)

bench-matrix: setup ## count the bugs that `make nemesis` finds; BENCH=raft, jobs or drawn
	$(BIN)/python -m benchmarks.matrix $(or $(BENCH),raft)

bench-runs: setup ## measure the speed and memory of whole runs on Redis (half an hour)
	$(BIN)/python -m benchmarks.runs $(BENCH)

bench-recall: setup ## hunt known bugs in published versions of six systems (some hours)
	$(BIN)/python -m benchmarks.recall $(BENCH)

bench-raft-store: setup ## hunt ten bugs in a store on hashicorp/raft (needs Go; up to 40 minutes)
	$(BIN)/python -m benchmarks.raft_store $(BENCH)

bench-sharded-store: setup ## hunt eight bugs in a sharded store with two-phase commit (up to 18 minutes)
	$(BIN)/python -m benchmarks.sharded_store $(BENCH)

bench-checkers: setup ## measure how fast histories are judged, beside Porcupine (needs Go)
	$(BIN)/python -m benchmarks.checkers $(BENCH)

bench-first-failure: setup ## time explorations (five minutes); BENCH=PATH compares with another checkout
	$(BIN)/python -m benchmarks.first_failure $(BENCH)

bench-state: setup ## measure reading and resetting stores beside 100,000 rows (under a minute)
	$(BIN)/python -m benchmarks.state $(BENCH)

bench-compose: setup ## measure fresh clusters and trials on a Compose file (a minute; needs a Docker engine)
	$(BIN)/python -m benchmarks.compose_explore

bench-sim: setup ## measure how fast the simulator is, every check included
	$(BIN)/python -m benchmarks.simulator $(BENCH)

bench-shrink: setup ## measure how small failing schedules get
	$(BIN)/python -m benchmarks.shrinking $(BENCH)

bench-failover: setup ## measure failover in the simulator beside the local cluster's (some minutes)
	$(BIN)/python -m benchmarks.failover $(BENCH)

bench-jobs: setup ## measure MapReduce jobs beside Dask, at 2 GB, under faults and at several distances (some minutes)
	$(BIN)/python -m benchmarks.jobs $(BENCH)

bench-long-life: setup ## measure how a node starts after 25 million writes (half an hour)
	$(BIN)/python -m benchmarks.long_life $(BENCH)

test: setup ## run the quick tests: a minute, no Docker, browser or compiler
	$(BIN)/pytest

SLOW := -m "(slow or browser or systems) and not docker and not long"

test-rest: test-systems test-docker test-cpu test-slow

# Runs of real systems mostly wait, so there are more of them at a time than cores.
test-systems: setup
	$(BIN)/pytest -n 3 $(SLOW) tests/systems

test-docker: setup
	$(BIN)/pytest -n 0 -m "docker and not long"

# These only compute. In one process, each kernel is compiled once.
CPU_TESTS := tests/checkers tests/nemesis tests/raft tests/simulation

test-cpu: setup
	$(BIN)/pytest -n 0 $(SLOW) $(CPU_TESTS)

test-slow: setup
	$(BIN)/pytest -n 2 $(SLOW) $(addprefix --ignore=,tests/systems $(CPU_TESTS))

test-long: setup
	$(BIN)/pytest -n 0 -m "long or wheel"

test-all: test test-rest test-long ## run all tests; those that need Docker or a browser are skipped without one

TESTS ?= -m "not docker and not long and not wheel"

# The data goes through a temporary folder, since confined processes cannot write to the repository.
coverage: export CROSSWIND_ROOT := $(CURDIR)
coverage: setup ## measure the quick and slow tests, or TESTS=…, with their child processes, into build/coverage
	rm -rf build/coverage && mkdir -p build/coverage
	data=$$(mktemp -d); COVERAGE_FILE=$$data/data $(BIN)/coverage run -m pytest $(TESTS); code=$$?; \
	$(BIN)/coverage combine -q $$data && rm -r $$data && $(BIN)/coverage report -m | tee build/coverage/report.txt && exit $$code

lint: setup ## ruff, mypy, and a check that each import is declared
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mypy
	$(BIN)/deptry applications checkers clusters harness nemesis reports system workloads

docs: setup ## build the manual into build/site, with search and an API reference; a broken link is an error
	$(BIN)/mkdocs build --strict

# Stubs refuse a gRPC or protobuf that is older than their generator, so it is the oldest that pyproject.toml allows.
OLDEST_GRPC = $(shell sed -n 's/^ *"grpcio>=\(.*\)",/\1/p' pyproject.toml)

proto: ## generate system/orchestrator/pb from proto/
	$(PYTHON) -m venv build/protoc
	build/protoc/bin/pip install -q grpcio-tools==$(OLDEST_GRPC)
	build/protoc/bin/python -m grpc_tools.protoc -Icrosswind/system/orchestrator/pb=proto --python_out=. --grpc_python_out=. --pyi_out=. $(PROTOS)

wheel: setup ## build the wheel
	$(BIN)/python -m build --wheel --no-isolation

engine: ## get a Docker engine and Compose where there is none (Debian, as root)
	@sh scripts/docker-engine.sh

# What is given to make, such as MINIO_CONSOLE_PORT=19001, is in the commands' environment.
COMPOSE := $(PYTHON) -m compose.commands

build: ## build the images of the nine-container cluster
	@$(COMPOSE) build

sim-up: ## start the nine-container cluster and wait until it is healthy
	@$(COMPOSE) up

sim-down: ## end it; its data stays
	@$(COMPOSE) down

sim-reset: ## end it and remove its data
	@$(COMPOSE) reset

sim-ps: ## what its containers do
	@$(COMPOSE) ps

sim-logs: ## follow its logs
	@$(COMPOSE) logs

sim-sizes: ## how large its images are, compressed
	@$(COMPOSE) sizes

sim-ping: ## measure the round trip between two clouds, and within one
	@$(COMPOSE) ping

clean-docker: setup ## remove the containers, networks and volumes that killed runs of yours have left behind
	@$(BIN)/python -m crosswind.clusters.container.leftovers

clean: ## remove what was built and every kept run
	rm -rf dist build reports/runs reports/explorations reports/hunts .mypy_cache .ruff_cache .pytest_cache
