"""Verifies a node's push deliveries with the standardwebhooks package.

usage: use_standardwebhooks.py NODE_URL
"""

import json
import queue
import sys
import threading
import urllib.request
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from standardwebhooks import Webhook, WebhookVerificationError

NODE = sys.argv[1]
TIMEOUT_SECONDS = 60


@dataclass
class Delivery:
    headers: dict[str, str]
    body: bytes

    def is_signed_with(self, secret: str) -> bool:
        try:
            Webhook(secret).verify(self.body, self.headers, json_parse=False)
        except WebhookVerificationError:
            return False
        return True


deliveries: queue.Queue[Delivery] = queue.Queue()


class Receiver(BaseHTTPRequestHandler):
    """Accepts everything except the first attempt of the value `retry`."""

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        deliveries.put(Delivery({name.lower(): value for name, value in self.headers.items()}, body))
        self.send_response_only(500 if (body, self.headers["pilgrimage-attempt"]) == (b"retry", "1") else 204)
        self.send_header("connection", "close")
        self.end_headers()


def call(method: str, path: str, body: Any, content_type: str = "application/json") -> Any:
    data = body if isinstance(body, bytes) else json.dumps(body).encode()
    request = urllib.request.Request(f"{NODE}/v1/{path}", data, {"content-type": content_type}, method=method)
    with urllib.request.urlopen(request, timeout=TIMEOUT_SECONDS) as response:
        return json.load(response)


def received() -> Delivery:
    return deliveries.get(timeout=TIMEOUT_SECONDS)


def deliver(value: bytes, content_type: str = "text/plain") -> Delivery:
    call("POST", "topics/orders/publish", value, content_type)
    return received()


def send_test() -> Delivery:
    assert call("POST", "subscriptions/single/test", b"")["status"] == 204
    return received()


def values_verify_byte_for_byte(secret: str) -> None:
    for value, content_type in [
        ('{ "city": "Zürich", "total": 1.50 }'.encode(), "application/json"),
        (b"two\r\nlines\n", "text/plain"),
        (bytes(range(256)), "application/octet-stream"),
    ]:
        delivery = deliver(value, content_type)
        assert (delivery.body, delivery.headers["content-type"].split(";")[0]) == (value, content_type), delivery
        assert delivery.is_signed_with(secret), delivery
        assert not Delivery(delivery.headers, value + b" ").is_signed_with(secret)


def a_cloudevent_verifies(secret: str) -> None:
    event = {"specversion": "1.0", "id": "e1", "source": "/shop", "type": "order.placed", "data": {"order": 3}}
    delivery = deliver(json.dumps(event).encode(), "application/cloudevents+json")
    assert Webhook(secret).verify(delivery.body, delivery.headers) == {"order": 3}
    assert delivery.headers["ce-type"] == "order.placed"


def a_retry_verifies_and_keeps_its_id(secret: str) -> None:
    first, second = deliver(b"retry"), received()
    assert [one.headers["pilgrimage-attempt"] for one in (first, second)] == ["1", "2"]
    assert first.headers["webhook-id"] == second.headers["webhook-id"]
    assert first.is_signed_with(secret) and second.is_signed_with(secret)


def both_secrets_verify_only_during_the_overlap(first: str) -> None:
    second = call("POST", "subscriptions/single/rotate-secret", {"overlap": "1h"})["secret"]
    delivery = send_test()
    assert delivery.is_signed_with(first) and delivery.is_signed_with(second)
    third = call("POST", "subscriptions/single/rotate-secret", {"overlap": "0s"})["secret"]
    delivery = send_test()
    assert [delivery.is_signed_with(secret) for secret in (first, second, third)] == [False, False, True]


def a_batch_verifies(url: str, other_secret: str) -> None:
    call("POST", "topics/totals/records", {"records": [{"value": n} for n in range(3)]})
    secret = call("PUT", "subscriptions/batched", {"topics": ["totals"], "start": "earliest", "url": url, "batch": 10})["secret"]
    values: list[int] = []
    while len(values) < 3:
        delivery = received()
        assert not delivery.is_signed_with(other_secret)
        values += [record["value"] for record in Webhook(secret).verify(delivery.body, delivery.headers)["records"]]
    assert sorted(values) == [0, 1, 2]


def main() -> None:
    server = ThreadingHTTPServer(("127.0.0.1", 0), Receiver)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    url = f"http://127.0.0.1:{server.server_port}/"
    secret = call("PUT", "subscriptions/single", {"topics": ["orders"], "start": "earliest", "url": url, "backoff": "10ms"})["secret"]
    values_verify_byte_for_byte(secret)
    a_cloudevent_verifies(secret)
    a_retry_verifies_and_keeps_its_id(secret)
    both_secrets_verify_only_during_the_overlap(secret)
    a_batch_verifies(url, secret)


if __name__ == "__main__":
    main()
