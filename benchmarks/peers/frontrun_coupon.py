"""The coupon under frontrun, which runs Python functions in its own process. benchmarks/races.py calls this.

pip install frontrun==0.7.0 psycopg2-binary
frontrun python benchmarks/peers/frontrun_coupon.py DATABASE_URL
"""

import sys
import time
from contextlib import closing

import frontrun
import psycopg2

DATABASE = sys.argv[1]


def setup():
    with closing(psycopg2.connect(DATABASE)) as db, db, db.cursor() as rows:
        rows.execute("DELETE FROM coupons")
        rows.execute("INSERT INTO coupons VALUES ('code')")
    return [None, None]


def customer(number, lock):
    def redeem(answers):
        with closing(psycopg2.connect(DATABASE)) as db, db.cursor() as rows:
            rows.execute("SELECT used FROM coupons WHERE code = %s" + lock, ["code"])
            [used] = rows.fetchone()
            if not used:
                rows.execute("UPDATE coupons SET used = true WHERE code = %s", ["code"])
            db.commit()
        answers[number] = not used

    return redeem


def explore(lock):
    """Return frontrun's verdict, with the runs and the time that it took."""
    began_s = time.monotonic()
    customers = [customer(number, lock) for number in range(2)]
    result = frontrun.explore(setup, customers, lambda answers: sum(answers) == 1, reproduce_on_failure=0)
    runs = result.num_explored
    took_s = time.monotonic() - began_s
    if "inconclusive" in (result.explanation or ""):
        return f"is inconclusive: run {runs} timed out"
    verdict = "passed" if result.property_holds else "failed"
    return f"{verdict} after {runs} runs and {took_s:.2f} s ({runs / took_s:.1f} runs/s)"


print(f"the broken coupon {explore('')}; the twin {explore(' FOR UPDATE')}")
