#!/bin/sh
# An end-to-end test that knows nothing of Crosswind.
set -e
curl -fsS -X POST "http://localhost:${PORT:-8000}/orders/book"
curl -fsS -X POST "http://localhost:${PORT:-8000}/coupons/welcome"
