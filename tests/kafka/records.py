"""Produces and fetches with confluent-kafka, and compares with HTTP."""

import json
import time

from common import (
    TIMEOUT,
    Record,
    client,
    equal,
    fetch,
    http,
    main,
    metric,
    new_consumer,
    new_topic,
    numbered,
    page,
    produce,
    send,
    stored,
    take,
    unique,
    values,
    wait_for,
)
from confluent_kafka import OFFSET_END, KafkaError, Message, Producer, TopicPartition

NOW = int(time.time() * 1000)
# Each record, and its form in HTTP requests and responses.
PAIRS = [
    (Record(b"ada", "Łucja".encode()), {"key": "ada", "value": "Łucja"}),
    (Record(b"\xff\x00", b"\x00\xff"), {"key_base64": "/wA=", "value_base64": "AP8="}),
    (Record(None, b"no key"), {"value": "no key"}),
    (Record(b"", b""), {"key": "", "value": ""}),
    (Record(b"tombstone", None), {"key": "tombstone", "value": None}),
    (
        Record(None, b'{"id":7}', (("content-type", b"application/json"),)),
        {"value": {"id": 7}, "headers": [["content-type", "application/json"]]},
    ),
    (
        Record(None, b"headers", (("a", b"1"), ("Null", None), ("a", b"2"), ("empty", b""), ("bytes", b"\x00\xff"))),
        {"value": "headers", "headers": [["a", "1"], ["Null;null", ""], ["a", "2"], ["empty", ""], ["bytes;base64", "base64:AP8="]]},
    ),
]
# Timestamps need not ascend.
RECORDS = [record._replace(timestamp=NOW - number) for number, (record, _) in enumerate(PAIRS)]
DOCUMENTS = [document | {"timestamp": NOW - number} for number, (_, document) in enumerate(PAIRS)]


def as_record(message: Message) -> Record:
    return Record(message.key(), message.value(), tuple(message.headers() or ()), message.timestamp()[1])


def every_acks() -> None:
    for acks in ("0", "1", "all"):
        topic, sent = new_topic("acks"), numbered(500)
        # With acks=0, a producer that is closed at once may lose what it has not written to its socket.
        producer = Producer(client({"acks": acks}))
        reports = send(producer, topic, values(sent))
        equal([report.error() for report in reports], [None] * 500)
        if acks != "0":
            equal([report.offset() for report in reports], list(range(500)))
        if acks != "all":
            wait_for("the records", lambda topic=topic: len(stored(topic)) >= 500)
        equal(stored(topic), sent)


def every_codec() -> None:
    sent = [value * 100 for value in numbered(300)]
    for codec in ("gzip", "snappy", "lz4", "zstd"):
        topic, before = new_topic(codec), metric("pilgrimage_kafka_received_bytes_total")
        produce(topic, values(sent), {"compression.type": codec})
        # librdkafka silently sends plain batches to a broker that seems too old for the codec.
        received = metric("pilgrimage_kafka_received_bytes_total") - before
        assert 0 < received < sum(map(len, sent)) / 2, f"{codec}: {received} bytes"
        equal(stored(topic), sent)
        before = metric("pilgrimage_kafka_sent_bytes_total")
        equal([message.value() for message in fetch(topic, len(sent))], sent)
        fetched = metric("pilgrimage_kafka_sent_bytes_total") - before
        assert 0 < fetched < sum(map(len, sent)) / 2, f"{codec}: {fetched} bytes"


def pipelined_requests_keep_their_order() -> None:
    for idempotent in (False, True):
        topic, sent = new_topic("pipelined"), numbered(500)
        produce(topic, values(sent), {"enable.idempotence": idempotent, "batch.num.messages": 1, "linger.ms": 0})
        equal(stored(topic), sent)


def from_kafka_to_http() -> None:
    topic = new_topic("to-http")
    produce(topic, RECORDS)
    equal(page(topic), [{"partition": 0, "offset": offset} | document for offset, document in enumerate(DOCUMENTS)])
    equal([as_record(message) for message in fetch(topic, len(RECORDS))], RECORDS)


def from_http_to_kafka() -> None:
    topic = new_topic("to-kafka")
    http("POST", f"/v1/topics/{topic}/records", data=json.dumps(DOCUMENTS, separators=(",", ":")), headers={"content-type": "application/json"})
    equal([as_record(message) for message in fetch(topic, len(RECORDS))], RECORDS)


def a_topic_is_created_on_first_use() -> None:
    topic = unique("new")
    produce(topic, values([b"first"]))
    equal(stored(topic), [b"first"])


def keys_go_where_http_puts_them() -> None:
    topic, keys = new_topic("keys", 7), numbered(50)
    produce(topic, [Record(key, b"kafka") for key in keys], {"partitioner": "murmur2_random"})
    http("POST", f"/v1/topics/{topic}/records", json=[{"key": key.decode(), "value": "http"} for key in keys])
    equal(len({(record["key"], record["partition"]) for record in page(topic)}), len(keys))


def a_queue_delivers_a_kafka_record() -> None:
    topic = new_topic("jobs")
    produce(topic, [Record(b"ada", b"send the invoice")])
    (message,) = http("POST", f"/v1/queues/{topic}/acquire", json={"wait": "30s"})["messages"]
    equal((message["key"], message["value"]), ("ada", "send the invoice"))


def offsets_by_time() -> None:
    topic = new_topic("times")
    produce(topic, [Record(None, b"tick", (), NOW + delay) for delay in (0, 1000, 2000)])
    consumer = new_consumer(unique("times"))
    for delay, offset in ((-1, 0), (0, 0), (1, 1), (2000, 2), (2001, OFFSET_END)):
        (found,) = consumer.offsets_for_times([TopicPartition(topic, 0, NOW + delay)], TIMEOUT)
        equal((found.error, found.offset), (None, offset))
    equal(consumer.get_watermark_offsets(TopicPartition(topic, 0), TIMEOUT), (0, 3))
    consumer.close()


def topic_rules_apply() -> None:
    topic = new_topic("rules", cleanup="compact", max_record_bytes=2048)
    producer = Producer(client())
    for record, code in ((Record(None, b"no key"), KafkaError.INVALID_RECORD), (Record(b"k", b"x" * 4096), KafkaError.MSG_SIZE_TOO_LARGE)):
        (report,) = send(producer, topic, [record])
        equal(report.error() and report.error().code(), code)
    equal(stored(topic), [])


def the_size_limit_is_for_the_compressed_batch() -> None:
    topic, value = new_topic("large", max_record_bytes=100_000), b"x" * 500_000
    producer = Producer(client({"compression.type": "gzip", "message.max.bytes": 20_000_000}))
    for sent, code in ((value, None), (b"x" * 17_000_000, KafkaError.MSG_SIZE_TOO_LARGE)):
        (report,) = send(producer, topic, values([sent]))
        equal(report.error() and report.error().code(), code)
    equal(stored(topic), [value])


def a_consumer_notices_that_its_records_were_replaced() -> None:
    topic = new_topic("replaced")
    produce(topic, values(numbered(3)))
    consumer = new_consumer(unique("replaced"))
    consumer.assign([TopicPartition(topic, 0, 0)])
    epoch = take(consumer, 3)[-1].leader_epoch()
    consumer.close()
    http("DELETE", f"/v1/topics/{topic}")
    produce(topic, values(numbered(5, 100)))
    consumer = new_consumer(unique("replaced"))
    consumer.assign([TopicPartition(topic, 0, 3, leader_epoch=epoch)])
    equal([message.value() for message in take(consumer, 5)], numbered(5, 100))
    consumer.close()


main(
    every_acks,
    every_codec,
    pipelined_requests_keep_their_order,
    from_kafka_to_http,
    from_http_to_kafka,
    a_topic_is_created_on_first_use,
    keys_go_where_http_puts_them,
    a_queue_delivers_a_kafka_record,
    offsets_by_time,
    topic_rules_apply,
    the_size_limit_is_for_the_compressed_batch,
    a_consumer_notices_that_its_records_were_replaced,
)
