"""Decides which faults to try at which exchanges.

To add a fault at one request:

1. Add it to `SIDES` in `clusters/proxies/traps.py`, and write its effect on the connection in `taps.py` beside that.
2. Offer it to scripted tests in `harness/scripted/at_exchange.py`.
3. Say in `points.py` at which exchanges it is tried, and in `priority.py` how early.
4. If it withholds a reply, add it to `SILENCES` in `applications/results/result.py`.
5. Let `applications/report/diagram.py` draw it.
"""
