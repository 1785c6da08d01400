"""Stand-ins for Stripe and for a customer, which are not part of the service.

usage: outside.py stripe URL TYPE CUSTOMER INVOICE | customer PORT

They read their signing secrets from STRIPE_SECRET and CUSTOMER_SECRET.
"""

import hmac
import json
import os
import sys
import time
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.request import Request, urlopen

from pilgrimage import SignatureError, verify_push


def send_as_stripe(url: str, secret: str, event_type: str, customer: str, invoice: str) -> None:
    body = json.dumps({"id": f"evt_{invoice}_{event_type}", "type": event_type, "data": {"object": {"id": invoice, "customer": customer}}})
    now = int(time.time())
    signature = hmac.digest(secret.encode(), f"{now}.{body}".encode(), "sha256").hex()
    headers = {"content-type": "application/json; charset=utf-8", "stripe-signature": f"t={now},v1={signature}"}
    urlopen(Request(url, body.encode(), headers), timeout=60).close()


class Customer(HTTPServer):
    """An endpoint that handles each event once. `handled` has the events by their delivery's id."""

    def __init__(self, port: int, secret: str) -> None:
        super().__init__(("127.0.0.1", port), Handler)
        self.url, self.secret = f"http://127.0.0.1:{self.server_port}/", secret
        self.handled: dict[str, str] = {}
        self.down = False


class Handler(BaseHTTPRequestHandler):
    server: Customer

    def do_POST(self) -> None:
        self.send_response(self.receive(self.rfile.read(int(self.headers.get("content-length", 0)))))
        self.end_headers()

    def receive(self, body: bytes) -> int:
        if self.server.down:
            return 503
        try:
            delivery = verify_push(self.server.secret, self.headers, body)
        except SignatureError:
            return 401
        event = json.loads(body)
        if event["type"] != "test" and delivery not in self.server.handled:
            self.server.handled[delivery] = f"{event['type']} {event['invoice']}"
            print(event["type"], event["invoice"], flush=True)
        return 204


def main() -> None:
    match sys.argv[1:]:
        case ["stripe", url, event_type, customer, invoice]:
            send_as_stripe(url, os.environ["STRIPE_SECRET"], event_type, customer, invoice)
        case ["customer", port]:
            Customer(int(port), os.environ["CUSTOMER_SECRET"]).serve_forever()
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
