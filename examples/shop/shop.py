"""The shop of src/docs/shop.md.

usage: shop.py place ORDER EMAIL | pay ORDER | work mails|reminders | warehouse PORT SECRET_FILE
"""

import os
import ssl
import sys
from collections.abc import Callable
from functools import partial
from hashlib import sha256
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from pilgrimage import TOMBSTONE, Client, Message, Reject, SignatureError, verify_push

REMIND_AFTER = "3d"

# These stand for a mail service and a warehouse's system.
send_mail = ship = partial(print, flush=True)


def place(client: Client, order: str, email: str) -> None:
    address = sha256(email.encode()).hexdigest()
    client.publish("orders", {"type": "placed", "email": email}, key=order, idempotency_key=f"placed-{order}-{address}")


def pay(client: Client, order: str) -> None:
    client.publish("orders", {"type": "paid", "order": order}, key=order, idempotency_key=f"paid-{order}")


def handle_order(client: Client, message: Message) -> None:
    order, event = message.key, message.value
    if event["type"] == "paid":
        client.publish("payments", event, key=order)
        client.publish("reminders", TOMBSTONE, key=order)
    elif "@" not in event["email"]:
        raise Reject("no such address")
    else:
        if client.lookup("payments", order) is None:
            client.publish("reminders", event["email"], key=order, delay=REMIND_AFTER)
        send_mail(f"to {event['email']}: thank you for order {order}")


def remind(message: Message) -> None:
    send_mail(f"to {message.value}: please pay order {message.key}")


def warehouse(port: int, secret_file: Path, deliver: Callable[[str], object] = ship) -> ThreadingHTTPServer:
    """The endpoint of the webhook."""
    # A real warehouse keeps these in its database, and writes them in one transaction with the shipment.
    shipped: set[str] = set()

    class Endpoint(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers.get("content-length", 0)))
            try:
                delivery = verify_push(secret_file.read_text(), self.headers, body)
            except SignatureError:
                self.send_error(401)
                return
            if delivery not in shipped:
                deliver(f"shipping {body.decode()}")
                shipped.add(delivery)
            self.send_response(204)
            self.end_headers()

    return ThreadingHTTPServer(("127.0.0.1", port), Endpoint)


def main() -> None:
    url = os.environ.get("PILGRIMAGE_URL", "http://localhost:8080")
    tls = ssl.create_default_context(cafile=os.environ.get("PILGRIMAGE_CA_FILE"))
    with Client(url.split(","), token=os.environ.get("PILGRIMAGE_TOKEN"), tls=tls) as client:
        match sys.argv[1:]:
            case ["place", order, email]:
                place(client, order, email)
            case ["pay", order]:
                pay(client, order)
            case ["work", "mails"]:
                client.queue("mails").work(partial(handle_order, client), concurrency=8)
            case ["work", "reminders"]:
                client.queue("reminders").work(remind)
            case ["warehouse", port, secret_file]:
                warehouse(int(port), Path(secret_file)).serve_forever()
            case _:
                sys.exit(__doc__)


if __name__ == "__main__":
    main()
