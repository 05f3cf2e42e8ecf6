"""Tests applications: tries each fault at each of their requests, and the orders of concurrent requests.

A run or a hunt of a database needs nothing of this package. From the user's input down to the result:

api.py      `crosswind.explore`, which chooses one of the searches
appfile/    `crosswind explore app.toml`: reads that file, starts its programs, and records their requests
judgement/  judges a trial by the application's stores, in place of assertions
explore/    the searches for faults, races and disk calls
stores/     reads, compares and resets databases, caches, queues and files
sandbox/    keeps the programs away from the developer's servers and files
report/     the texts and the pages that show a result
results/    trials and findings as records, their ranks, the baseline and the verdict
"""
