# `docker compose up` builds and starts the orchestrator's nine containers. docs/orchestrator/containers.md explains them.
# Settings come from the environment, then from .env in this folder, then from compose/.env.
name: crosswind
include:
  - compose/docker-compose.yml
