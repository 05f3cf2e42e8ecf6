"""Tests `explore` against the truth: generated programs, all of whose outcomes are known.

programs.py writes a program from a seed. Its functions call client.py, which has two wires to send requests on.
One leads through the proxies to a real server (wires.py, scenario.py). The other leads to interpreter.py, which
plays the network and the server in every possible way. compare.py compares the outcomes of the two.
judged.py lets the stores judge such programs, which then have no assertion, and compares the findings.

    python -m tests.truth 17 40-59      # explore these seeds, and print each disagreement with its program
"""
