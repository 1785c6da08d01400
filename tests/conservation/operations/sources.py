"""Webhooks that a provider sends to a source, and sends again."""

import hmac
import time
from functools import partial
from typing import Any

from drivers.waiting import eventually
from model.records import Record
from world import TOPICS, World

from operations.reads import read
from operations.registry import operation
from operations.writes import new_records

SECRET = "conservation"


def set_source(world: World, topic: str) -> None:
    world.http.call("PUT", f"/v1/sources/{topic}", {"topic": topic, "verify": "github", "secrets": [SECRET], "key_from": "header:x-key"})


def post(world: World, record: Record, body: str, more: dict[str, str] | None = None) -> None:
    signature = hmac.digest(SECRET.encode(), body.encode(), "sha256").hex()
    headers = {"x-hub-signature-256": f"sha256={signature}", "x-github-delivery": str(record.id)} | ({"x-key": record.key} if record.key else {})
    eventually(partial(world.http.exchange, "POST", f"/v1/hooks/{record.topic}", body.encode(), headers | (more or {})))


@operation(0, topic=TOPICS, count=[1, 2, 5], keys=[0, 3, 30], size=[10, 1500])
def receive_webhooks(world: World, topic: str, **shape: Any) -> object:
    records = new_records(world, topic, **shape)
    for record in records:
        record.id_header = "event-id"

    def send(suffix: str) -> None:
        set_source(world, topic)
        for record in records:
            post(world, record, f"{record.value}{suffix}")
            record.commit(time.time())

    send("")
    # The same event with another body. The model refuses that body wherever it appears.
    repeat = partial(send, " again")
    repeat()
    world.retries.append((records, repeat))
    # Only a read tells the positions.
    world.update_model()
    read(world, topic)
    return records[0]


@operation(0, topic=TOPICS, count=[2, 5], keys=[0, 3, 30], size=[10, 1500])
def receive_shared_delivery(world: World, topic: str, **shape: Any) -> object:
    """Several hooks send their own payloads under one delivery id."""
    records = new_records(world, topic, **shape)
    for record in records:
        record.id_header = "x-github-hook-id"

    def send() -> None:
        set_source(world, topic)
        for record in records:
            post(world, record, str(record.value), {"x-github-delivery": str(records[0].id), "x-github-hook-id": str(record.id)})
            record.commit(time.time())

    send()
    send()
    world.retries.append((records, send))
    world.update_model()
    read(world, topic)
    return records[0]
