"""Systems and scenarios for teller.yml. As a program, this explores a lost reply on the published port."""

import http.client
import os
import sys
from functools import partial

import crosswind


class Teller:
    compose = "teller.yml"


class Exchanges:
    compose = ("teller.yml", "exchanges.yml")


def get(address, path):
    api = http.client.HTTPConnection(address, timeout=20)
    try:
        api.request("GET", path)
        return api.getresponse().read().decode()
    finally:
        api.close()


def open_account(app, key):
    ask = partial(get, f"localhost:{os.environ['PORT']}")
    ask(f"/open/postgres/{key}")
    assert ask(f"/count/{key}") == "1"


class Published(Teller):
    keep_ports = True


if __name__ == "__main__":
    crosswind.explore(Published, open_account, "lose-reply", only=sys.argv[1], watch_s=0.05, fail_fast=True)
