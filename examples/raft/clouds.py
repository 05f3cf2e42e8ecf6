"""Runs the store of minikv.py in the containers of compose.yaml, in three clouds."""

import minikv

import crosswind


class Clouds(crosswind.System):
    compose = "compose.yaml"
    nodes = ("kv-aws", "kv-gcp", "kv-azure")
    clouds = {"kv-aws": "aws", "kv-gcp": "gcp", "kv-azure": "azure"}
    round_trip_ms = 50

    raft = minikv.MiniKv.raft
    ports = minikv.MiniKv.ports
    failover_s = minikv.MiniKv.failover_s
    requires = {str(minikv.PROGRAM): "CGO_ENABLED=0 go build"}
    Client = minikv.MiniKv.Client
