"""Each test gets a node of its own, with the definitions that production has."""

from functools import partial
from pathlib import Path
from queue import SimpleQueue
from threading import Event, Thread, Timer
from time import monotonic

import pytest
import shop
from pilgrimage import Client
from pilgrimage.testing import Node

DEFINITIONS = str(Path(__file__).with_name("pilgrimage.yaml"))
TIMEOUT = 60


@pytest.fixture
def shipments(tmp_path, monkeypatch):
    shipments = SimpleQueue()
    with shop.warehouse(0, tmp_path / "warehouse.secret", shipments.put) as server:
        monkeypatch.setenv("WAREHOUSE_URL", f"http://127.0.0.1:{server.server_port}/")
        Thread(target=server.serve_forever).start()
        yield shipments
        server.shutdown()


@pytest.fixture
def client(shipments, tmp_path):
    with Node("--apply", DEFINITIONS, "--secrets-out", str(tmp_path)) as node, Client(node.url) as client:
        yield client


def work(queue, handler, count):
    """Runs a worker until it has handled `count` messages."""
    stop, handled = Event(), []

    def handle(message):
        handled.append(message)
        if len(handled) == count:
            stop.set()
        handler(message)

    deadline = Timer(TIMEOUT, stop.set)
    deadline.daemon = True
    deadline.start()
    queue.work(handle, stop=stop)
    assert len(handled) == count


def test_a_paid_order_is_shipped_and_an_unpaid_one_gets_a_reminder(client, shipments, monkeypatch):
    mails = []
    monkeypatch.setattr(shop, "send_mail", mails.append)
    monkeypatch.setattr(shop, "REMIND_AFTER", "1ms")
    shop.place(client, "17", "ada@example.com")
    shop.place(client, "18", "bob@example.com")
    shop.pay(client, "17")

    work(client.queue("mails"), partial(shop.handle_order, client), count=3)
    work(client.queue("reminders"), shop.remind, count=1)

    assert sorted(mails) == [
        "to ada@example.com: thank you for order 17",
        "to bob@example.com: please pay order 18",
        "to bob@example.com: thank you for order 18",
    ]
    counts = client.queue("reminders").describe()["counts"]
    assert (counts["ready"], counts["delayed"]) == (0, 0)
    assert shipments.get(timeout=TIMEOUT) == 'shipping {"type":"paid","order":"17"}'


def test_an_order_that_is_sent_again_is_shipped_once(client, shipments):
    shop.pay(client, "17")
    warehouse, deadline = client.subscription("warehouse"), monotonic() + TIMEOUT

    def await_deliveries(count):
        while warehouse.describe()["delivered"] < count:
            assert monotonic() < deadline

    await_deliveries(1)
    warehouse.replay("earliest")
    await_deliveries(2)
    assert shipments.qsize() == 1


def test_a_paid_order_gets_no_reminder_when_its_address_is_corrected(client, monkeypatch):
    mails = []
    monkeypatch.setattr(shop, "send_mail", mails.append)
    shop.place(client, "18", "bob.example.com")
    shop.pay(client, "18")
    shop.place(client, "18", "bob@example.com")

    work(client.queue("mails"), partial(shop.handle_order, client), count=3)

    assert mails == ["to bob@example.com: thank you for order 18"]
    assert "bob@example.com" not in [it.value for it in client.read("reminders")]
