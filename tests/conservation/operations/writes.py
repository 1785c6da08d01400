"""Writes over each protocol, their retries, and a writer that runs beside the next step."""

import json
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any

from confluent_kafka import KafkaError, Producer
from drivers import sqs
from drivers.http import COMPRESSORS, Http, Refused, to_json
from drivers.kafka import CODECS
from drivers.waiting import NotYet, eventually
from model.records import Outcome, Position, Record, Seen
from model.rules import require
from world import LONG_DELAY, PERCENTS, SQS_QUEUES, TOPICS, World, pick

from operations.reads import read
from operations.registry import operation

# `keys` is the number of keys that the records cycle through, and a `size` of None makes tombstones.
SHAPE = {"topic": TOPICS, "count": [1, 2, 5, 12, 30], "keys": [0, 1, 3, 3, 30, 1000], "size": [None, 10, 10, 300, 1500], "delay": [0] * 8 + [1, LONG_DELAY]}
HEADERS = [None] * 6 + ["dead-letter-queue", "dead-letter-queue", "dead-letter-topic"]
REFUSED_LINES = "refused-lines"


def new_records(
    world: World, topic: str, count: int = 1, keys: int = 3, size: int | None = 10, delay: int = 0, header: str | None = None, key: str | None = None
) -> list[Record]:
    """Adds records with an unknown outcome to the model. They are valid for the topic's settings. A `key` is used instead of `keys`."""
    world.join_writer()
    log = world.log(topic)
    if not keys and (log.compacts or size is None or topic.endswith(".fifo")):
        keys = 3
    if log.settings.get("retention_ms"):
        delay = 0
    ids = [next(world.ids) for _ in range(count)]
    records = [Record(it, topic, key or (f"k{it % keys}" if keys else None), size, delay, time.time(), header) for it in ids]
    for record in records:
        log.add(record)
    return records


def post(http: Http, records: list[Record]) -> list[Any]:
    return http.call("POST", f"/v1/topics/{records[0].topic}/records", [to_json(it) for it in records], f"write-{records[0].id}")["records"]


def acknowledged(records: list[Record], positions: list[Any]) -> None:
    for record, it in zip(records, positions, strict=True):
        position = Position(it["partition"], it["offset"])
        require(record.position in (None, position), "a record moved or was stored twice", record, position)
        record.position, record.timestamp = position, record.timestamp or it["timestamp"]
        record.commit(time.time())


def cut_short(http: Http, records: list[Record]) -> None:
    """Posts them once, without a wait for any but the first partition. The retry must leave those that are stored where they are."""
    content, headers = http.prepare([to_json(it) for it in records], f"write-{records[0].id}", "*/*")
    with suppress(NotYet), http.transport("a write"):
        url = f"{http.url()}/v1/topics/{records[0].topic}/records"
        stored = http.pool.request("POST", url, content, headers=headers | {"pilgrimage-partial-wait": "0ms"}).json().get("stored", [])
        acknowledged([records[it["record"]] for it in stored], stored)


@operation(10, header=HEADERS, **SHAPE)
def write_http(world: World, **shape: Any) -> object:
    records = new_records(world, **shape)

    def send() -> None:
        acknowledged(records, post(world.http, records))

    if records[0].id % 2:
        cut_short(world.http, records)
    send()
    world.retries.append((records, send))
    return records[0]


@operation(0, **SHAPE | {"delay": [0]})
def write_lines(world: World, topic: str, **shape: Any) -> object:
    """Streams records between bad lines. That stores nothing at first, and with a dead-letter topic each line once, although it is retried."""
    records = new_records(world, topic, **shape)
    bad = [json.dumps({"value": it.id, "partition": 1000}) if it.id % 2 else f"not JSON {it.id}" for it in records]
    body = "\n".join(line for record, other in zip(records, bad, strict=True) for line in (json.dumps(to_json(record)), other)).encode()

    def send(query: str) -> Any:
        headers = {"content-type": "application/x-ndjson", "idempotency-key": f"lines-{records[0].id}{query}"} | world.http.credentials
        return eventually(lambda: world.http.exchange("POST", f"/v1/topics/{topic}/records{query}", body, headers))

    with suppress(Refused):
        require(False, "a stream with bad lines was accepted", send(""))
    for _ in range(2):
        response = send(f"?dead_letter={REFUSED_LINES}")
        require((response["acknowledged"], response["dead_lettered"]) == (2 * len(bad), len(bad)), "a stream miscounted its lines", response)
    for record in records:
        record.commit(time.time())
    letters = [it.value for partition in world.http.partitions(REFUSED_LINES) for it in world.http.read(REFUSED_LINES, partition["partition"])]
    require([it for it in letters if it in bad] == bad, "a refused line was lost or stored twice", bad, letters)
    # Only a read tells the positions.
    world.update_model()
    read(world, topic)
    return records[0]


@operation(3, encoding=list(COMPRESSORS))
def use_encoding(world: World, encoding: str) -> None:
    """Applies to all later HTTP requests and their responses, so a retry may be compressed otherwise than its original."""
    world.http.encoding = encoding


@operation(2, which=PERCENTS)
def retry_write(world: World, which: int) -> None:
    _, send = pick(world.retries, which)
    send()


@operation(6, requests=[1, 1, 4], after_ms=[0, 10, 30, 80], **SHAPE | {"keys": [3, 30], "delay": [0]})
def write_during_next_step(world: World, requests: int, after_ms: int, **shape: Any) -> object:
    batches = [new_records(world, **shape) for _ in range(requests)]

    def send() -> list[Any]:
        http = Http(world.cluster.urls, world.http.encoding)
        time.sleep(after_ms / 1000)
        return [post(http, batch) for batch in batches]

    def join(counts: bool) -> None:
        for batch, positions in zip(batches, sending.result(), strict=True):
            if counts:
                acknowledged(batch, positions)

    sending, world.writer = ThreadPoolExecutor(1).submit(send), join
    return batches[0][0]


def produce(world: World, producer: Producer, records: list[Record]) -> list[KafkaError]:
    """Notes the positions of the records that were appended, and returns the errors of the others."""
    results = world.kafka.send(producer, records)
    for record, result in results.items():
        if isinstance(result, Seen):
            record.position, record.timestamp = result.position, result.timestamp
    return [it for it in results.values() if isinstance(it, KafkaError)]


@operation(4, codec=CODECS, loses_response=[False, False, True], header=HEADERS, **SHAPE)
def write_kafka(world: World, codec: str, loses_response: bool = False, **shape: Any) -> object:
    records = new_records(world, **shape)
    if loses_response:
        world.cluster.relay.lose_next_produce_response()
    errors = produce(world, world.kafka.producer(codec), records)
    require(not errors, "a Kafka write failed", errors)
    for record in records:
        record.commit(time.time())
    return records[0]


@operation(4, **SHAPE | {"topic": ["orders", *SQS_QUEUES], "count": [1, 4, sqs.BATCH], "size": [10, 1500]})
def write_sqs(world: World, topic: str, delay: int = 0, **shape: Any) -> object:
    world.queue(topic)
    is_fifo, log = topic.endswith(".fifo"), world.log(topic)
    # The end of the run cancels long delays by position, which is unknown if the record is removed before a read shows it.
    if log.open or log.compacts or log.expires:
        delay = min(delay, 1)
    records = new_records(world, topic, delay=0 if is_fifo else delay, **shape)

    def send() -> None:
        # SQS deduplicates for five minutes. After an error, the outcome stays unknown.
        if time.time() < records[0].sent_at + 100:
            with suppress(NotYet):
                response = world.sqs.once("send_message_batch", topic, Entries=[sqs.to_entry(it) for it in records])
                require(not any(it["SenderFault"] for it in response.get("Failed", [])), "an SQS write was refused", response)
                for entry in response.get("Successful", []):
                    log.records[int(entry["Id"])].commit(time.time())

    send()
    if is_fifo and all(it.is_committed for it in records):
        world.retries.append((records, send))
    # Only a read tells the positions.
    world.update_model()
    read(world, topic)
    return records[0]


@operation(1, topic=TOPICS)
def write_at_wrong_offset(world: World, topic: str) -> None:
    [record] = new_records(world, topic)
    record.outcome = Outcome.REFUSED
    with suppress(Refused):
        world.http.call("POST", f"/v1/topics/{topic}/records?partition=0&expected_offset=1000000", [to_json(record)])
        require(False, "a conditional append ignored its offset", record)
