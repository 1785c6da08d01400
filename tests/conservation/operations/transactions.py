"""Kafka transactions, which stay open across other steps, and HTTP transactions."""

import time
from contextlib import suppress
from typing import Any

from confluent_kafka import KafkaError, KafkaException
from drivers.http import Refused, to_json
from drivers.kafka import CODECS
from drivers.relay import repeat_end_txn
from drivers.waiting import eventually, expect
from harness import TIMEOUT
from model.records import Outcome, Record
from model.rules import require
from world import QUEUES, TOPICS, Skip, World

from operations.registry import operation
from operations.workers import LOCK, acquire
from operations.writes import SHAPE, acknowledged, new_records, produce

PRODUCERS = ["till", "shop"]
RETRYABLE = {KafkaError.COORDINATOR_LOAD_IN_PROGRESS, KafkaError.COORDINATOR_NOT_AVAILABLE, KafkaError.NOT_COORDINATOR, KafkaError.CONCURRENT_TRANSACTIONS}


@operation(8, producer=PRODUCERS, codec=CODECS, end=["commit", "commit", "abort", "abort", None, None], **SHAPE)
def write_in_transaction(world: World, producer: str, codec: str, end: str | None, **shape: Any) -> object:
    return write(world, producer, codec, new_records(world, **shape), end)


def write(world: World, producer: str, codec: str, records: list[Record], end: str | None) -> object:
    client = world.kafka.producer(codec, producer)
    world.commits.pop(producer, None)
    if producer not in world.transactions:
        client.begin_transaction()
    world.transactions.setdefault(producer, []).extend(records)
    for record in records:
        record.outcome = Outcome.OPEN
    if errors := produce(world, client, records):
        end_transaction(world, producer, "fence")
        return errors[0]
    return (end and end_transaction(world, producer, end)) or records[0]


@operation(4, producer=PRODUCERS, end=["commit", "commit", "commit", "abort", "fence", "operator"])
def end_transaction(world: World, producer: str, end: str) -> object:
    if producer not in world.transactions:
        raise Skip
    # What was pushed until now must not include the transaction.
    world.update_model()
    records, client = world.transactions.pop(producer), world.kafka.producers[producer]
    world.awaits_markers = True
    for record in records:
        record.outcome = Outcome.UNKNOWN if end == "commit" else Outcome.ABORTED
    try:
        if end == "commit":
            client.commit_transaction(TIMEOUT)
            world.commits[producer] = world.cluster.relay.last_end_txn
            for record in records:
                record.commit(time.time())
        elif end == "abort":
            client.abort_transaction(TIMEOUT)
        else:
            if end == "operator":
                # A retry finds no transaction.
                with suppress(Refused):
                    world.http.call("POST", "/v1/kafka/transactions/abort", {"id": producer})
            fence(world, producer)
    except KafkaException as error:
        fence(world, producer)
        return error
    return None


def fence(world: World, producer: str) -> None:
    """Starts the producer's successor, which ends its transaction."""
    del world.kafka.producers[producer]
    world.kafka.producer("none", producer)


@operation(1, producer=PRODUCERS, topic=TOPICS)
def resend_after_abort(world: World, producer: str, topic: str) -> object:
    """An acknowledgement is lost, so the program aborts and sends the same record in a new transaction."""
    if producer in world.transactions:
        raise Skip
    [record], client = new_records(world, topic), world.kafka.producer("none", producer)
    client.begin_transaction()
    world.transactions[producer] = []
    loss = world.cluster.relay.lose_next_produce_response()
    client.produce(topic, record.value, record.key, headers=record.headers)
    loss.wait(5)
    # Lets the client notice the cut, but not yet retry.
    client.poll(0.04)
    end_transaction(world, producer, "abort")
    return write(world, producer, "none", [record], "commit")


@operation(1)
def repeat_commits(world: World) -> None:
    """Flink repeats its last commit when it resumes from a savepoint. It passes over the fencing that a restore causes."""
    allowed = {0, KafkaError.PRODUCER_FENCED, KafkaError.INVALID_PRODUCER_EPOCH} if world.was_restored else {0}

    def attempt() -> None:
        for producer, request in world.commits.items():
            codes = {repeat_end_txn(node.kafka, request) for node in world.cluster.nodes if node.running} - RETRYABLE
            expect(codes, "a repeated commit finds no coordinator", producer)
            require(codes <= allowed, "a commit cannot be repeated", producer, codes)

    eventually(attempt)


@operation(3, other_topic=TOPICS, **SHAPE)
def write_http_transaction(world: World, topic: str, other_topic: str, **shape: Any) -> object:
    world.log(topic)
    parts = {it: new_records(world, it, **shape) for it in sorted({topic, other_topic} & world.logs.keys())}
    body = {"records": {name: [to_json(it) for it in records] for name, records in parts.items()}}
    response = world.http.call("POST", "/v1/transactions", body, f"transaction-{parts[topic][0].id}")
    for name, records in parts.items():
        acknowledged(records, response["records"][name])
    return parts[topic][0]


@operation(2, refusals=["lock_lost"], queue=QUEUES, action=["accept", "reject"], topic=TOPICS)
def work_in_transaction(world: World, queue: str, action: str, topic: str) -> object:
    """Finishes messages and writes a result, atomically."""
    model = world.queue(queue)
    if not (leases := acquire(world, model, "http", 5, LOCK)):
        raise Skip
    [result] = new_records(world, topic)
    body = {"records": {topic: [to_json(result)]}, "queue": {"queue": queue, action: [it.token for it in leases]}}
    result.outcome = Outcome.REFUSED
    acknowledged([result], world.http.call("POST", "/v1/transactions", body, f"transaction-{result.id}")["records"][topic])
    world.update_model()
    for lease in leases:
        model.leases.remove(lease)
        if model.acknowledge(lease, action, True, time.time()):
            world.letters[queue].due.add(lease.record)
    return [it.record.id for it in leases], result
