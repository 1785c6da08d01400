"""The service of src/docs/webhook_service.md.

usage: billing.py connect | work | failing
       billing.py join CUSTOMER URL [TYPE...] | choose CUSTOMER [TYPE...] | history CUSTOMER | recover CUSTOMER SINCE | leave CUSTOMER

`connect` reads Stripe's signing secret from STRIPE_SECRET, and `join` reads the customer's from CUSTOMER_SECRET.
"""

import os
import ssl
import sys
from collections.abc import Iterator
from contextlib import suppress
from functools import partial

from pilgrimage import Client, Message, NotFoundError, Reject, Subscription

PREFIX = "billing.customer."
# Our event type for each of Stripe's that we handle.
EVENT_TYPES = {"invoice.paid": "receipt.issued", "invoice.payment_failed": "reminder.issued"}


def connect(client: Client, secret: str) -> str:
    source = client.sources.set("billing.stripe", topic="billing.stripe", verify="stripe", secrets=[secret], key_from="/data/object/customer")
    return source["path"]


def run_job(client: Client, message: Message) -> None:
    event = message.value
    if (event_type := EVENT_TYPES.get(event["type"])) is None:
        return
    if message.key is None:
        raise Reject("the invoice has no customer")
    document = {"type": event_type, "invoice": event["data"]["object"]["id"]}
    client.publish("billing.events", document, key=message.key, headers={"event-type": event_type}, idempotency_key=event["id"])


def webhook(client: Client, customer: str) -> Subscription:
    return client.subscription(PREFIX + customer)


def join(client: Client, customer: str, url: str, secret: str, event_types: list[str]) -> None:
    webhook(client, customer).configure(
        topics=["billing.events"],
        filter={"key": customer},
        event_types=event_types,
        url=url,
        secret=secret,
        start="latest",
        pause_after="3d",
    )


def choose(client: Client, customer: str, event_types: list[str]) -> None:
    webhook(client, customer).configure(event_types=event_types)


def failing(client: Client) -> list[str]:
    found = client.subscriptions.list(state="probing") + client.subscriptions.list(state="paused")
    return sorted({it["name"].removeprefix(PREFIX) for it in found})


def history(client: Client, customer: str) -> Iterator[str]:
    trace = client.trace("billing.events", customer, fold=True)
    for traced in trace.records:
        states = {it["name"]: it["state"] for it in traced.consumers}
        yield f"{traced.record.value['type']} {traced.record.value['invoice']}: {states.get(PREFIX + customer, 'not subscribed')}"
    yield from trace.warnings


def recover(client: Client, customer: str, since: str) -> None:
    subscription = webhook(client, customer)
    if error := subscription.test().get("error"):
        raise ConnectionError(f"the endpoint of {customer} still fails: {error}")
    subscription.resume()
    subscription.replay(since)


def leave(client: Client, customer: str) -> None:
    subscription = webhook(client, customer)
    dead_letters = subscription.describe()["dead_letter"]
    subscription.delete()
    with suppress(NotFoundError):
        client.topics.delete(dead_letters)


def main() -> None:
    url = os.environ.get("PILGRIMAGE_URL", "http://localhost:8080")
    tls = ssl.create_default_context(cafile=os.environ.get("PILGRIMAGE_CA_FILE"))
    with Client(url, token=os.environ.get("PILGRIMAGE_TOKEN"), tls=tls) as client:
        match sys.argv[1:]:
            case ["connect"]:
                print(connect(client, os.environ["STRIPE_SECRET"]))
            case ["work"]:
                client.queue("billing.jobs").work(partial(run_job, client), concurrency=16)
            case ["join", customer, endpoint, *event_types]:
                join(client, customer, endpoint, os.environ["CUSTOMER_SECRET"], event_types)
            case ["choose", customer, *event_types]:
                choose(client, customer, event_types)
            case ["failing"]:
                print(*failing(client), sep="\n")
            case ["history", customer]:
                print(*history(client, customer), sep="\n")
            case ["recover", customer, since]:
                recover(client, customer, since)
            case ["leave", customer]:
                leave(client, customer)
            case _:
                sys.exit(__doc__)


if __name__ == "__main__":
    main()
