# A small stack, to which exchanges.yml adds the harder cases.
services:
  db:
    image: ${POSTGRES_IMAGE}
    environment: {POSTGRES_USER: bank, POSTGRES_PASSWORD: word-of-postgres}
    volumes: ["data:/var/lib/postgresql/data"]
    # This also passes on the first server, which only sets the database up.
    healthcheck: {test: pg_isready -U $$POSTGRES_USER, interval: 1s}
  # It runs once, but nothing in the file says so.
  tables: &teller
    image: ${PYTHON_IMAGE}
    command: python3 /teller.py tables
    environment: {STORES: postgres}
    volumes: ["./teller.py:/teller.py:ro"]
    links: ["db:sql"]
  api:
    <<: *teller
    command: sh -c "python3 /teller.py api; exit $$?"
    user: nobody
    ports: ["${PORT:-8000}:8000"]
    restart: on-failure
    healthcheck: {test: [CMD, no-such-program]}
networks:
  default: {labels: ["test=${TEST:-}"]}
volumes:
  data:
