"""A POST saves a receipt in a store, and retries once. Except at /twin, the retry has a new id."""

import os
import smtplib
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

KIND = os.environ["KIND"]
ADDRESS = os.environ["STORE"]
if KIND == "mongodb":
    import pymongo

    receipts = pymongo.MongoClient(f"mongodb://{ADDRESS}", retryWrites=False).shop.receipts
elif KIND == "s3":
    import boto3
    from botocore.config import Config

    s3 = boto3.client("s3", config=Config(retries={"total_max_attempts": 1}, proxies={}))
    if not s3.list_buckets()["Buckets"]:
        s3.create_bucket(Bucket="receipts")
elif KIND == "rabbitmq":
    import pika


def save(name):
    if KIND == "mongodb":
        receipts.replace_one({"_id": name}, {"total": 5}, upsert=True)
    elif KIND == "s3":
        s3.put_object(Bucket="receipts", Key=name, Body=b"total 5")
    elif KIND == "rabbitmq":
        with pika.BlockingConnection(pika.URLParameters(os.environ["STORE_URL"])) as broker:
            channel = broker.channel()
            channel.queue_declare("receipts", durable=True)
            channel.confirm_delivery()
            channel.basic_publish("", "receipts", b"total 5", pika.BasicProperties(message_id=name))
    else:
        with smtplib.SMTP(ADDRESS, local_hostname="shop", timeout=5) as server:
            server.sendmail("a@shop.test", "b@shop.test", f"Message-ID: <{name}@shop.test>\n\ntotal 5")


class Handler(BaseHTTPRequestHandler):
    def do_POST(self):
        name = str(uuid.uuid4())
        try:
            save(name)
        except Exception:
            save(name if self.path == "/twin" else str(uuid.uuid4()))
        self.send_response(204)
        self.end_headers()


ThreadingHTTPServer((os.environ["HOST"], int(os.environ["PORT"])), Handler).serve_forever()
