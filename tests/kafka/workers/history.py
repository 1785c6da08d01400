"""Runs random transactions on the topic `log` until the file `stop` exists, and reads the topic until its input ends.

It appends what it does and sees to the file `history`, which all workers share, so its lines are in the order of time.
A transaction is named `WORKER NUMBER`, writes the values `WORKER NUMBER/INDEX`, and commits NUMBER as its group's offset.
"""

import json
import os
import random
import time
from contextlib import suppress

from client import (
    SETTINGS,
    input_is_open,
    new_consumer,
    new_producer,
    recover,
    retry,
    send_offsets,
)
from confluent_kafka import (
    OFFSET_BEGINNING,
    KafkaError,
    KafkaException,
    Message,
    Producer,
    TopicPartition,
)

PARTITIONS = 4
WORKER = SETTINGS["transactional.id"]
history = os.open("history", os.O_WRONLY | os.O_APPEND | os.O_CREAT)
reader = new_consumer({"auto.offset.reset": "error"})
# Only at this level does the client ask for stable offsets.
group = new_consumer({"isolation.level": "read_committed"})


def note(*event: object) -> None:
    os.write(history, json.dumps(event).encode() + b"\n")


def on_delivery(error: KafkaError | None, message: Message) -> None:
    if not error:
        note("sent", message.value().decode(), message.partition(), message.offset())


def poll() -> None:
    for message in reader.consume(1000, 0.05):
        if not message.error():
            note("read", message.value().decode(), message.partition(), message.offset(), os.getpid())


def transact(producer: Producer, name: str, number: int) -> None:
    values = [f"{name}/{index}" for index in range(random.randint(1, 5))]
    note("began", name, values)
    with suppress(KafkaException):
        (found,) = group.committed([TopicPartition("log", 0)], 5)
        if not found.error:
            note("offset", name, max(found.offset, 0))
    producer.begin_transaction()
    for value in values:
        producer.produce("log", value, partition=random.randrange(PARTITIONS), on_delivery=on_delivery)
    send_offsets(producer, [TopicPartition("log", 0, number)], group.consumer_group_metadata())
    # Some transactions end while their records are under way.
    if random.random() < 0.8:
        producer.flush()
        poll()
    if random.random() < 0.3:
        retry(producer.abort_transaction)
    else:
        note("committing", name)
        retry(producer.commit_transaction)
        note("committed", name)


def main() -> None:
    reader.assign([TopicPartition("log", partition, OFFSET_BEGINNING) for partition in range(PARTITIONS)])
    producer = new_producer()
    while not os.path.exists("stop"):
        number = time.monotonic_ns() // 1000
        try:
            transact(producer, name := f"{WORKER} {number}", number)
        except KafkaException as error:
            failed, producer = producer, recover(producer, error.args[0])
            if producer is failed:
                note("aborted", name)
    print("stopped")
    while input_is_open():
        poll()


main()
