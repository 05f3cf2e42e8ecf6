ARG BASE=python:3.12-slim
FROM $BASE
RUN python3 -m pip install 'psycopg[binary]' redis
WORKDIR /app
