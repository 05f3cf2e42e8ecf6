"""A service with a bug: if the provider's reply is lost, it charges the order again."""

import os
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import Request, urlopen


def charge(order: str) -> bool:
    # With this header, the provider knows a retry from a new charge.
    headers = {"Idempotency-Key": order} if os.environ["FIXED"] == "yes" else {}
    request = Request(f"http://{os.environ['PROVIDER']}/charges", f"order={order}".encode(), headers)
    for _ in range(3):
        try:
            with urlopen(request, timeout=1):
                return True
        except OSError as error:
            print(f"retrying order {order}: {error}")
    return False


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.send_response(200 if charge(self.path.removeprefix("/pay/")) else 503)
        self.end_headers()


if __name__ == "__main__":
    ThreadingHTTPServer((os.environ["HOST"], int(os.environ["PORT"])), Handler).serve_forever()
