"""Loses a node under an idempotent producer and a consuming group. Needs three nodes.

Prints the id of a node on stdout. Whoever runs the script then kills that node with SIGKILL.
"""

from typing import Any

from common import (
    TIMEOUT,
    URL,
    client,
    equal,
    field,
    http,
    main,
    new_topic,
    nodes,
    numbered,
    page,
    request,
    unique,
    wait_for,
)
from confluent_kafka import KafkaError, Message, Producer
from confluent_kafka.admin import AdminClient
from member import Member, poll_until, share

PARTITIONS = 6
# Records that must be acknowledged before the kill, and again after it.
RECORDS = 3000
# Records that are sent but not acknowledged. Small batches keep several requests in flight at the kill.
WINDOW = 600


def partitions(topic: str, url: str = URL) -> list[Any]:
    return http("GET", f"/v1/topics/{topic}/partitions", url=url)["partitions"]


def nothing_is_lost_or_doubled() -> None:
    topic, group = new_topic("ledger", PARTITIONS, replication_factor=3, min_insync_replicas=2), unique("auditors")
    members = [Member(group, topic) for _ in range(2)]
    share(members, PARTITIONS)
    poll_until("three replicas in sync", members, lambda: all(len(it["isr"]) == 3 for it in partitions(topic) + partitions("__groups")))

    # The group loses its coordinator too.
    admin = AdminClient(client())
    coordinator = admin.describe_consumer_groups([group])[group].result(TIMEOUT).coordinator
    del admin
    (victim,) = (node["id"] for node in nodes() if node["kafka_address"] == f"{coordinator.host}:{coordinator.port}")
    survivor = next(node["url"] for node in nodes() if node["id"] != victim)

    def victim_leads() -> bool:
        return any(partition["leader"] == victim for partition in partitions(topic, survivor))

    producer = Producer(client({"enable.idempotence": True, "batch.num.messages": 10}))
    sent: list[bytes] = []
    acknowledged: dict[tuple[int, int], bytes] = {}

    def on_delivery(error: KafkaError | None, report: Message) -> None:
        equal(error, None)
        acknowledged[report.partition(), report.offset()] = report.value()

    def keep_sending() -> int:
        """Returns the number of acknowledged records."""
        producer.poll(0)
        for value in numbered(WINDOW - len(producer), len(sent)):
            producer.produce(topic, value, partition=len(sent) % PARTITIONS, on_delivery=on_delivery)
            sent.append(value)
        return len(acknowledged)

    poll_until("records before the kill", members, lambda: keep_sending() >= RECORDS and all(member.received for member in members))
    assert victim_leads()
    keep_sending()
    print(victim)
    poll_until("new leaders", members, lambda: keep_sending() > 0 and not victim_leads())
    goal = len(sent) + RECORDS
    poll_until("records after the kill", members, lambda: keep_sending() >= goal)
    poll_until("the last acknowledgement", members, lambda: producer.flush(0) == 0)

    records = page(topic, url=survivor)
    for partition in range(PARTITIONS):
        equal([field(record, "value") for record in records if record["partition"] == partition], sent[partition::PARTITIONS])
    equal(acknowledged, {(record["partition"], record["offset"]): field(record, "value") for record in records})

    poll_until("the group to read everything", members, lambda: len({value for member in members for value in member.received}) == len(sent))
    equal(sorted(value for member in members for value in member.received), sorted(sent))
    for member in members:
        member.consumer.close()
    wait_for("a lag of 0", lambda: request("GET", f"/v1/groups/{group}/lag", survivor).json().get("lag") == 0)


main(nothing_is_lost_or_doubled)
