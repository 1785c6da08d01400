"""usage: shop.py checkout|billing|mailer REGISTRY_URL NAME=VALUE...

The three services of the guide "Moving from Kafka", with Avro values. Each prints the orders that it has finished, until its input ends.
A consumer fails if its group has no valid offset.
"""

import itertools
import json
import sys
import time
import uuid
from collections.abc import Callable, Iterator

from client import SETTINGS, input_is_open, new_consumer, retry
from confluent_kafka import Consumer, KafkaException, Message, Producer, TopicPartition
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

REGISTRY = SchemaRegistryClient({"url": sys.argv[2]})
decode = AvroDeserializer(REGISTRY)


def sender(producer: Producer, topic: str, name: str) -> Callable[[list[str]], None]:
    encode = AvroSerializer(REGISTRY, json.dumps({"type": "record", "name": name, "fields": [{"name": "order", "type": "string"}]}))

    def send(orders: list[str]) -> None:
        errors = []
        for order in orders:
            value = encode({"order": order}, SerializationContext(topic, MessageField.VALUE))
            producer.produce(topic, value, order, on_delivery=lambda error, _: errors.append(error))
        producer.flush()
        assert not any(errors), errors

    return send


def batches(consumer: Consumer, topic: str) -> Iterator[tuple[list[str], list[TopicPartition]]]:
    """The orders, and the offsets to commit for them."""

    def order(message: Message) -> str:
        if message.error():
            raise KafkaException(message.error())
        return decode(message.value(), SerializationContext(topic, MessageField.VALUE))["order"]

    consumer.subscribe([topic])
    while input_is_open():
        if messages := consumer.consume(100, 0.3):
            ends = {it.partition(): it.offset() + 1 for it in messages}
            yield list(map(order, messages)), [TopicPartition(topic, *it) for it in ends.items()]
    consumer.close()


def checkout() -> None:
    send = sender(Producer(SETTINGS | {"enable.idempotence": True, "compression.type": "lz4"}), "shop.orders", "Order")
    while input_is_open():
        orders = [uuid.uuid4().hex for _ in range(3)]
        send(orders)
        print(*orders, sep="\n")
        time.sleep(0.1)


def billing() -> None:
    consumer = new_consumer({"group.id": "billing", "auto.offset.reset": "error"})
    producer = Producer(SETTINGS | {"transactional.id": "billing"})
    retry(producer.init_transactions)
    send = sender(producer, "shop.invoices", "Invoice")
    for (orders, offsets), aborts in zip(batches(consumer, "shop.orders"), itertools.cycle([True, False, False])):
        if aborts:
            producer.begin_transaction()
            send(orders)
            retry(producer.abort_transaction)
        producer.begin_transaction()
        send(orders)
        retry(producer.send_offsets_to_transaction, offsets, consumer.consumer_group_metadata())
        retry(producer.commit_transaction)
        print(*orders, sep="\n")


def mailer() -> None:
    consumer = new_consumer({"group.id": "mailer", "auto.offset.reset": "error"})
    for orders, offsets in batches(consumer, "shop.invoices"):
        print(*orders, sep="\n")
        consumer.commit(offsets=offsets, asynchronous=False)


{"checkout": checkout, "billing": billing, "mailer": mailer}[sys.argv[1]]()
