"""Loses a node under an idempotent producer and a consuming group of each protocol. Needs three nodes.

Prints the id of a node on stdout. Whoever runs the script then kills that node with SIGKILL.
"""

from collections.abc import Callable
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

    # Both groups lose their coordinator too.
    admin = AdminClient(client())

    def coordinator(group: str) -> str:
        found = admin.describe_consumer_groups([group])[group].result(TIMEOUT).coordinator
        return f"{found.host}:{found.port}"

    address = coordinator(group)
    new_group = wait_for("a group with the same coordinator", lambda: coordinator(name := unique("auditors")) == address and name)
    admin = None
    new_members = [Member(new_group, topic, {"group.protocol": "consumer"}) for _ in range(2)]
    share(new_members, PARTITIONS)
    (victim,) = (node["id"] for node in nodes() if node["kafka_address"] == address)
    survivor = next(node["url"] for node in nodes() if node["id"] != victim)

    def poll_both(what: str, condition: Callable[[], bool]) -> None:
        def holds() -> bool:
            poll_until(what, new_members, lambda: True)
            return condition()

        poll_until(what, members, holds)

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

    poll_both("records before the kill", lambda: keep_sending() >= RECORDS and all(member.received for member in members + new_members))
    assert victim_leads()
    keep_sending()
    print(victim)
    poll_both("new leaders", lambda: keep_sending() > 0 and not victim_leads())
    goal = len(sent) + RECORDS
    poll_both("records after the kill", lambda: keep_sending() >= goal)
    poll_both("the last acknowledgement", lambda: producer.flush(0) == 0)

    records = page(topic, url=survivor)
    for partition in range(PARTITIONS):
        equal([field(record, "value") for record in records if record["partition"] == partition], sent[partition::PARTITIONS])
    equal(acknowledged, {(record["partition"], record["offset"]): field(record, "value") for record in records})

    for readers in (members, new_members):
        poll_both("the group to read everything", lambda readers=readers: len({value for it in readers for value in it.received}) == len(sent))
        equal(sorted(value for member in readers for value in member.received), sorted(sent))
    for member in members + new_members:
        member.consumer.close()
    for name in (group, new_group):
        wait_for("a lag of 0", lambda name=name: request("GET", f"/v1/groups/{name}/lag", survivor).json().get("lag") == 0)


main(nothing_is_lost_or_doubled)
