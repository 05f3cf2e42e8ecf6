"""The orchestrator's cluster as a user operates it by hand: `crosswind cluster` and `crosswind.ClusterClient`.

location.py       where a running cluster listens, and the credentials for it
in_containers.py  finds the cluster of `make sim-up` or `docker compose up`
in_processes.py   runs and finds the cluster of `crosswind cluster up`
finding.py        chooses between those two
client.py         sends requests to the leader
jobs/             submits and reads MapReduce jobs
status.py         asks every node for its state
faults.py         injects faults, and proves them
fault_server.py   carries requests for faults to the process that keeps them
container_faults.py  is that process for the cluster in containers
"""
