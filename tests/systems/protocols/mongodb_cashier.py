"""A worker that charges each order once: `python -m mongodb_cashier ADDRESS apart|together`.

together: the charge and the mark on the order are one transaction.
"""

import sys
import time

from pymongo import MongoClient


def charge(shop, order, session=None):
    shop.charges.insert_one({"order": order["_id"]}, session=session)
    shop.orders.update_one({"_id": order["_id"]}, {"$set": {"paid": True}}, session=session)


if __name__ == "__main__":
    address, how = sys.argv[1:]
    client = MongoClient(address, socketTimeoutMS=3000)
    client.admin.command("ping")
    print("working", flush=True)
    while True:
        order = client.shop.orders.find_one({"paid": False})
        if not order:
            time.sleep(0.05)
        elif how == "apart":
            charge(client.shop, order)
        else:
            with client.start_session() as session:
                session.with_transaction(lambda session, order=order: charge(client.shop, order, session))
