"""Runs a FastStream service on each of its Kafka backends. HTTP writes its input and reads its output."""

import asyncio
from typing import Any

from common import (
    BOOTSTRAP,
    TIMEOUT,
    equal,
    http,
    main,
    new_topic,
    page,
    unique,
    wait_for,
)
from faststream import AckPolicy, FastStream, confluent, kafka
from pydantic import BaseModel


class Order(BaseModel):
    number: int
    quantity: int


async def serve(backend: Any, group: str, orders: str, invoices: str, count: int) -> None:
    """Runs the service until there are `count` invoices and all orders are committed."""
    broker = backend.KafkaBroker(BOOTSTRAP.split(","), logger=None)

    @broker.subscriber(orders, group_id=group, auto_offset_reset="earliest", ack_policy=AckPolicy.ACK)
    @broker.publisher(invoices)
    async def invoice(order: Order) -> dict[str, int]:
        return {"number": order.number, "price": 3 * order.quantity}

    def is_done() -> bool:
        return len(page(invoices)) >= count and http("GET", f"/v1/groups/{group}/lag?topics={orders}")["lag"] == 0

    app = FastStream(broker, logger=None)
    await app.start()
    try:
        assert await broker.ping(TIMEOUT)
        await asyncio.to_thread(wait_for, "the invoices", is_done)
    finally:
        await app.stop()


def check(backend: Any) -> None:
    group, orders, invoices = unique("billing"), new_topic("orders", 3), new_topic("invoices", 3)
    # The second instance continues where the first has committed.
    for numbers in (range(20), range(20, 40)):
        records = [{"key": str(number), "value": {"number": number, "quantity": number % 4}} for number in numbers]
        http("POST", f"/v1/topics/{orders}/records", json=records)
        asyncio.run(serve(backend, group, orders, invoices, numbers.stop))
    written = sorted((record["value"] for record in page(invoices)), key=lambda invoice: invoice["number"])
    equal(written, [{"number": number, "price": 3 * (number % 4)} for number in range(40)])


def on_aiokafka() -> None:
    check(kafka)


def on_confluent_kafka() -> None:
    check(confluent)


main(on_aiokafka, on_confluent_kafka)
