"""Clients that run in the background until their scenario ends."""

from collections.abc import Callable
from contextlib import suppress
from http.client import HTTPException
from threading import Event, Thread

from harness import Node, cleanup, http, wait_for


def put(node: Node, path: str, **settings: object) -> None:
    wait_for(path, lambda: http("PUT", node.url + path, settings))


def repeat(action: Callable[[], object], interval: float = 0.5) -> Callable[[], None]:
    """Goes on after failed requests, as clients do. Returns a function that stops it."""
    stopped = Event()

    def loop() -> None:
        while not stopped.wait(interval):
            with suppress(OSError, HTTPException):
                action()

    def stop() -> None:
        stopped.set()
        thread.join()

    thread = Thread(target=loop, daemon=True)
    thread.start()
    cleanup.callback(stop)
    return stop


def acquire(node: Node, queue: str, **options: object) -> list[str]:
    return [it["token"] for it in node.post(f"/v1/queues/{queue}/acquire", options)["messages"]]


def healthy_traffic(node: Node) -> Callable[[], None]:
    """A producer, with a queue, a group and a subscription that keep up. Returns a function that stops the clients."""
    put(node, "/v1/topics/orders", partitions=3)
    put(node, "/v1/topics/pushed")
    put(node, "/v1/queues/orders", max_deliveries=1000)
    put(node, "/v1/subscriptions/hook", topics=["orders"], start="earliest", url=f"{node.url}/v1/topics/pushed/publish", max_deliveries=100, backoff="1s", max_backoff="5s")
    page: dict[str, object] = {}

    def step() -> None:
        node.post("/v1/topics/orders/records", [{"value": it} for it in range(5)])
        node.post("/v1/queues/orders/acknowledge", {"accept": acquire(node, "orders", max=100)})
        # After a failed poll, the member joins again.
        last = {"topics": ["orders"], **page}
        page.clear()
        response = node.post("/v1/groups/billing/poll", last)
        page.update(member=response["member"], generation=response["generation"], commit=response["next"])

    return repeat(step)
