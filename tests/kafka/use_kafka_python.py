"""Uses the producer, the consumer and the admin client of kafka-python."""

import time

from common import (
    BOOTSTRAP,
    TIMEOUT,
    equal,
    http,
    main,
    new_topic,
    numbered,
    page,
    request,
    stored,
    unique,
    wait_for,
)
from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer, TopicPartition

SERVERS = BOOTSTRAP.split(",")


def acks_and_codecs() -> None:
    # Unlike librdkafka, kafka-python wraps snappy in xerial framing, as Java does.
    for settings in ({}, {"acks": 0}, {"acks": 1}, {"compression_type": "gzip"}, {"compression_type": "snappy"}):
        topic, sent = new_topic("python"), [value * 20 for value in numbered(200)]
        producer = KafkaProducer(bootstrap_servers=SERVERS, **settings)
        for future in [producer.send(topic, value) for value in sent]:
            future.get(TIMEOUT)
        wait_for("the records", lambda topic=topic: len(stored(topic)) >= 200)
        producer.close()
        equal(stored(topic), sent)


def a_group_reads_what_both_protocols_wrote() -> None:
    topic, group, now = unique("python"), unique("python"), int(time.time() * 1000)
    admin = KafkaAdminClient(bootstrap_servers=SERVERS)
    admin.create_topics({topic: {"num_partitions": 3}}, wait_for_metadata=True)
    assert topic in admin.list_topics()

    producer = KafkaProducer(bootstrap_servers=SERVERS)
    partition = producer.send(topic, b"value", b"ada", [("a", b"1"), ("a", b"2")], timestamp_ms=now).get(TIMEOUT).partition
    producer.close()
    document = {"key": "ada", "value": "value", "headers": [["a", "1"], ["a", "2"]], "timestamp": now}
    http("POST", f"/v1/topics/{topic}/records", json=[document])
    equal(page(topic), [document | {"partition": partition, "offset": offset} for offset in (0, 1)])

    consumer = KafkaConsumer(topic, bootstrap_servers=SERVERS, group_id=group, auto_offset_reset="earliest")
    for offset in (0, 1):
        record = next(consumer)
        found = (record.offset, record.key, record.value, record.headers, record.timestamp)
        equal(found, (offset, b"ada", b"value", [("a", b"1"), ("a", b"2")], now))
    place = TopicPartition(topic, partition)
    found = consumer.offsets_for_times({place: now - 1})[place]
    equal((found.offset, found.timestamp), (0, now))
    equal(consumer.offsets_for_times({place: now + 1}), {place: None})
    consumer.commit()

    equal(http("GET", f"/v1/groups/{group}/lag")["lag"], 0)
    assert group in [listed["group_id"] for listed in admin.list_groups()]
    described = admin.describe_groups([group])[group]
    equal((described["group_state"], len(described["members"])), ("Stable", 1))
    equal(admin.list_group_offsets(group)[group][place].offset, 2)
    consumer.close()
    admin.delete_group_offsets(group, [place])
    assert place not in admin.list_group_offsets(group)[group]
    equal(len(admin.describe_cluster()["brokers"]), len(SERVERS))
    directories = [directory for broker in admin.describe_log_dirs([topic]) for directory in broker["log_dirs"]]
    assert any(it["partition_size"] > 0 for directory in directories for it in directory["topics"][0]["partitions"]), directories
    admin.delete_topics([topic])
    equal(request("GET", f"/v1/topics/{topic}").status_code, 404)
    admin.close()


def a_forgotten_producer_continues() -> None:
    topic, producer = new_topic("python"), KafkaProducer(bootstrap_servers=SERVERS, enable_idempotence=True, batch_size=100)
    producer.send(topic, b"before").get(TIMEOUT)
    http("DELETE", f"/v1/topics/{topic}")
    http("PUT", f"/v1/topics/{topic}", json={"partitions": 1})
    sent = numbered(20)
    for future in [producer.send(topic, value) for value in sent]:
        future.get(TIMEOUT)
    producer.close()
    equal(stored(topic), sent)


main(acks_and_codecs, a_group_reads_what_both_protocols_wrote, a_forgotten_producer_continues)
