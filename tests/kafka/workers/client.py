"""confluent-kafka, with the actions `consume` and `transact` of suites/drivers.py, and what the other workers share."""

import functools
import select
import sys
import threading
from collections.abc import Callable
from concurrent.futures import Future, wait
from typing import Any

from confluent_kafka import (
    Consumer,
    KafkaError,
    KafkaException,
    Producer,
    TopicPartition,
)

SETTINGS = dict(word.split("=", 1) for word in sys.argv if "=" in word)
HANGS = KafkaError(KafkaError._TIMED_OUT, "send_offsets_to_transaction hangs")


def new_consumer(settings: dict[str, Any] | None = None) -> Consumer:
    return Consumer({"auto.offset.reset": "earliest", "enable.auto.commit": False} | SETTINGS | (settings or {}))


def input_is_open() -> bool:
    """For programs that are sent no lines."""
    return not select.select([sys.stdin], [], [], 0)[0]


def retry(call: Callable[..., Any], *arguments: object) -> Any:
    while True:
        try:
            return call(*arguments)
        except KafkaException as error:
            if not error.args[0].retriable():
                raise


def new_producer() -> Producer:
    producer = Producer(SETTINGS)
    retry(producer.init_transactions)
    return producer


def send_offsets(producer: Producer, offsets: list[TopicPartition], membership: object) -> None:
    """Once the group's coordinator has been down, the call may hang whatever its timeout: https://github.com/confluentinc/librdkafka/issues/5511."""
    outcome: Future[None] = Future()

    def call() -> None:
        try:
            outcome.set_result(retry(producer.send_offsets_to_transaction, offsets, membership))
        except KafkaException as error:
            outcome.set_exception(error)

    threading.Thread(target=call, daemon=True).start()
    if not wait([outcome], int(SETTINGS["transaction.timeout.ms"]) / 1000).done:
        raise KafkaException(HANGS)
    outcome.result()


def recover(producer: Producer, error: KafkaError) -> Producer:
    """Aborts a failed transaction, or replaces a producer that hangs or was fenced. No other error may be fatal."""
    print(error, file=sys.stderr)
    if error is HANGS:
        return new_producer()
    try:
        retry(producer.abort_transaction)
    except KafkaException as failure:
        if failure.args[0].code() not in (KafkaError._FENCED, KafkaError.PRODUCER_FENCED, KafkaError.INVALID_PRODUCER_EPOCH):
            raise
        print("fenced")
        return new_producer()
    return producer


def consume(topics: str) -> None:
    consumer = new_consumer({"enable.auto.commit": True})
    consumer.subscribe(topics.split(","))
    while input_is_open():
        if (message := consumer.poll(0.1)) is not None:
            print(message.error() or message.value().decode())
    consumer.close()


def transact(topic: str) -> None:
    producer = Producer(SETTINGS)

    @functools.cache
    def member() -> Consumer:
        consumer = new_consumer()
        consumer.subscribe(["inputs"])
        return consumer

    def send(partition: str, value: str) -> str:
        reports = []
        producer.produce(topic, value, partition=int(partition), on_delivery=lambda error, it: reports.append(f"error {error}" if error else it.offset()))
        producer.flush()
        return str(reports[0])

    def take() -> None:
        member().poll()
        producer.send_offsets_to_transaction(member().position(member().assignment()), member().consumer_group_metadata())

    commands = {"init": producer.init_transactions, "begin": producer.begin_transaction, "send": send, "take": take}
    commands |= {"commit": producer.commit_transaction, "abort": producer.abort_transaction}
    for command, *words in map(str.split, sys.stdin):
        try:
            print(commands[command](*words) or "ok")
        except KafkaException as error:
            print("error", error)


if __name__ == "__main__":
    {"consume": consume, "transact": transact}[sys.argv[1]](sys.argv[2])
