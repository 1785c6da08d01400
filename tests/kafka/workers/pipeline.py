"""Copies `inputs` to `results` in upper case, exactly once, until its input ends.

After SIGUSR1, it stops itself at the worst moment: with its records and offsets sent, just before the commit.
"""

import signal
import threading
import time

from client import (
    input_is_open,
    new_consumer,
    new_producer,
    recover,
    retry,
    send_offsets,
)
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

should_stop = threading.Event()


def copy(consumer: Consumer, producer: Producer) -> None:
    batch, membership = [], None

    def on_assign(*_: object) -> None:
        # Offsets are sent with the generation in which their records were read, so that the group can refuse them.
        nonlocal membership
        membership = consumer.consumer_group_metadata()

    consumer.subscribe(["inputs"], on_assign=on_assign, on_revoke=lambda *_: batch.clear())
    while input_is_open():
        batch.clear()
        deadline = time.monotonic() + 0.2
        while time.monotonic() < deadline:
            if (message := consumer.poll(0.05)) is not None and not message.error():
                batch.append(message)
        if not batch:
            continue
        producer.begin_transaction()
        for message in batch:
            producer.produce("results", message.value().upper(), message.key())
        ends = {message.partition(): message.offset() + 1 for message in batch}
        send_offsets(producer, [TopicPartition("inputs", *end) for end in ends.items()], membership)
        if should_stop.is_set():
            should_stop.clear()
            producer.flush()
            signal.raise_signal(signal.SIGSTOP)
        retry(producer.commit_transaction)
        print("committed")


def main() -> None:
    signal.signal(signal.SIGUSR1, lambda *_: should_stop.set())
    producer = new_producer()
    while input_is_open():
        # A new consumer starts at the committed offsets, and so repeats the inputs of an aborted transaction.
        consumer = new_consumer()
        try:
            copy(consumer, producer)
        except KafkaException as error:
            print("failed")
            producer = recover(producer, error.args[0])
        consumer.close()


main()
