# A shop with three bugs. Nothing in this file is made for Crosswind.
#
#   crosswind explore compose.yml -- sh e2e.sh
#   FIXED=True crosswind explore compose.yml -- sh e2e.sh

x-app: &app
  build:
    context: app
    args: {BASE: "${PYTHON_IMAGE:-python:3.12-slim}"}
  volumes: ["./app:/app"]
  environment:
    DATABASE_URL: postgresql://shop:open-sesame@db/shop
    REDIS_URL: redis://redis:6379
    SITE_URL: http://localhost:${PORT:-8000}
    FIXED: ${FIXED:-False}

services:
  db:
    image: ${POSTGRES_IMAGE:-postgres:16}
    environment: {POSTGRES_USER: shop, POSTGRES_PASSWORD: open-sesame}
    volumes: ["data:/var/lib/postgresql/data"]
    healthcheck: {test: pg_isready -h 127.0.0.1 -U shop, interval: 1s, retries: 60}

  redis:
    image: ${REDIS_IMAGE:-redis:7}
    command: redis-server --appendonly yes --appendfsync always

  migrate:
    <<: *app
    command: python3 store.py migrate
    depends_on: {db: {condition: service_healthy}}

  api:
    <<: *app
    command: python3 store.py api
    ports: ["127.0.0.1:${PORT:-8000}:8000"]
    restart: unless-stopped
    depends_on: &ready
      migrate: {condition: service_completed_successfully}
      redis: {condition: service_started}

  worker:
    <<: *app
    command: python3 store.py worker
    restart: unless-stopped
    depends_on: *ready

volumes:
  data:
