"""Each test starts with a running service that has two customers and only the rights of pilgrimage.yaml."""

import os
import time
from base64 import b64encode
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from threading import Event, Thread
from urllib.error import HTTPError

import billing
import pytest
from outside import Customer, send_as_stripe
from pilgrimage import AuthError, Client
from pilgrimage.testing import Node

DEFINITIONS = str(Path(__file__).with_name("pilgrimage.yaml"))
PASSWORD = "password of admin"
STRIPE_SECRET = "whsec_example"
TIMEOUT = 60


def eventually(read: Callable[[], object], expected: object) -> None:
    deadline = time.monotonic() + TIMEOUT
    while (found := read()) != expected and time.monotonic() < deadline:
        time.sleep(0.05)
    assert found == expected


def has_handled(customer: Customer, *events: str) -> None:
    eventually(lambda: sorted(customer.handled.values()), sorted(events))


class Service:
    def __init__(self, url: str, stack: ExitStack) -> None:
        self.url, self.stack = url, stack
        self.admin = stack.enter_context(Client(url, user="admin", password=PASSWORD))
        self.key = self.admin.api_keys.create("service", user="billing")
        self.deployment = stack.enter_context(ExitStack())
        self.deploy(self.key["key"])
        self.hook = url + billing.connect(self.client, STRIPE_SECRET)
        self.stripe = partial(send_as_stripe, self.hook, STRIPE_SECRET)
        self.ada, self.bob = self.join("cus_ada", ["receipt.issued"]), self.join("cus_bob", [])

    def deploy(self, token: str | None) -> None:
        """Restarts the worker with an API key."""
        self.deployment.close()
        self.client = self.deployment.enter_context(Client(self.url, token=token))
        pool, stop = self.deployment.enter_context(ThreadPoolExecutor(1)), Event()
        worker = pool.submit(self.client.queue("billing.jobs").work, partial(billing.run_job, self.client), stop=stop)
        self.deployment.callback(worker.result)
        self.deployment.callback(stop.set)

    def join(self, name: str, event_types: list[str]) -> Customer:
        customer = self.stack.enter_context(Customer(0, "whsec_" + b64encode(os.urandom(32)).decode()))
        Thread(target=customer.serve_forever, args=(0.01,)).start()
        self.stack.callback(customer.shutdown)
        billing.join(self.client, name, customer.url, customer.secret, event_types)
        return customer

    def has_history(self, customer: str, *lines: str) -> None:
        eventually(lambda: sorted(billing.history(self.client, customer)), sorted(lines))


@pytest.fixture
def service(tmp_path: Path) -> Iterator[Service]:
    (tmp_path / "password").write_text(PASSWORD)
    flags = ["--auth", f"--admin-password-file={tmp_path}/password", "--push-allow=127.0.0.1/32", "--apply", DEFINITIONS]
    with Node(*flags) as node, ExitStack() as stack:
        yield Service(node.url, stack)


def test_an_authentic_event_reaches_its_customer_once(service: Service) -> None:
    with pytest.raises(HTTPError, match="401"):
        send_as_stripe(service.hook, "whsec_other", "invoice.paid", "cus_ada", "in_0")
    service.stripe("invoice.paid", "cus_ada", "in_1")
    service.stripe("invoice.paid", "cus_ada", "in_1")
    service.stripe("invoice.paid", "cus_bob", "in_2")

    has_handled(service.ada, "receipt.issued in_1")
    has_handled(service.bob, "receipt.issued in_2")
    assert len(list(service.client.read("billing.stripe"))) == 2

    service.admin.topics.create("payroll", partitions=1)
    with pytest.raises(AuthError):
        billing.webhook(service.client, "cus_ada").configure(topics=["payroll"])


def test_a_key_rotation_stops_neither_the_source_nor_a_subscription(service: Service) -> None:
    rotated = service.admin.api_keys.rotate(service.key["id"], overlap="1h")
    service.stripe("invoice.paid", "cus_ada", "in_1")
    has_handled(service.ada, "receipt.issued in_1")

    # A rotation without an overlap shows what happens when the hour is over.
    service.deployment.close()
    service.deploy(service.admin.api_keys.rotate(service.key["id"], overlap="0s")["key"])
    for old in (service.key, rotated):
        with Client(service.url, token=old["key"]) as client, pytest.raises(AuthError):
            billing.failing(client)
    service.stripe("invoice.paid", "cus_ada", "in_2")
    has_handled(service.ada, "receipt.issued in_1", "receipt.issued in_2")
    assert billing.failing(service.client) == []


def test_changed_event_types_bring_no_events_of_another_customer(service: Service) -> None:
    billing.choose(service.client, "cus_ada", ["reminder.issued"])
    service.stripe("invoice.payment_failed", "cus_bob", "in_1")
    service.stripe("invoice.paid", "cus_ada", "in_2")
    service.stripe("invoice.payment_failed", "cus_ada", "in_3")

    service.has_history("cus_ada", "receipt.issued in_2: not subscribed", "reminder.issued in_3: done")
    has_handled(service.bob, "reminder.issued in_1")
    has_handled(service.ada, "reminder.issued in_3")
    [traced] = service.client.trace("billing.events", "cus_bob", fold=True).records
    assert ([it["name"] for it in traced.consumers], traced.excluded) == (["billing.customer.cus_bob"], 1)


def test_a_replay_restores_what_an_endpoint_lost_in_an_outage(service: Service) -> None:
    ada, receipts = service.ada, [f"receipt.issued in_{number}" for number in range(7)]
    service.stripe("invoice.paid", "cus_ada", "in_0")
    has_handled(ada, receipts[0])
    backup = dict(ada.handled)
    service.stripe("invoice.paid", "cus_ada", "in_1")
    has_handled(ada, *receipts[:2])

    ada.down = True
    for number in range(2, 7):
        service.stripe("invoice.paid", "cus_ada", f"in_{number}")
    eventually(lambda: billing.failing(service.client), ["cus_ada"])
    service.stripe("invoice.paid", "cus_bob", "in_7")
    has_handled(service.bob, "receipt.issued in_7")
    attempts = partial(billing.webhook(service.client, "cus_ada").attempts, failed=True)
    eventually(lambda: {(it["status"], it["key"]) for it in attempts()}, {(503, "cus_ada")})
    with pytest.raises(ConnectionError, match="503"):
        billing.recover(service.client, "cus_ada", "-1h")

    ada.handled, ada.down = backup, False
    billing.recover(service.client, "cus_ada", "-1h")
    service.has_history("cus_ada", *(f"{receipt}: done" for receipt in receipts))
    has_handled(ada, *receipts)
    eventually(lambda: billing.failing(service.client), [])


def test_a_customer_who_leaves_gets_no_further_events_and_keeps_no_dead_letters(service: Service) -> None:
    # With the wrong secret, the endpoint refuses an event.
    secret, service.ada.secret = service.ada.secret, service.bob.secret
    subscription = billing.webhook(service.client, "cus_ada")
    subscription.configure(max_deliveries=1)
    service.stripe("invoice.paid", "cus_ada", "in_0")
    eventually(lambda: len(subscription.dead_letters()), 1)
    service.ada.secret = secret

    billing.leave(service.client, "cus_ada")
    service.stripe("invoice.paid", "cus_ada", "in_1")
    service.stripe("invoice.paid", "cus_bob", "in_2")

    service.has_history("cus_ada", "receipt.issued in_0: not subscribed", "receipt.issued in_1: not subscribed")
    has_handled(service.bob, "receipt.issued in_2")
    assert service.ada.handled == {}
    assert [it["name"] for it in service.client.subscriptions.list()] == ["billing.customer.cus_bob"]
    assert service.client.topics.list(billing.PREFIX) == []
