"""Runs consumer groups with confluent-kafka. BINARY is the `pilgrimage` command, if that is not on the PATH."""

import json
import os
import subprocess
from typing import Any

from common import (
    TIMEOUT,
    URL,
    Settings,
    equal,
    field,
    http,
    main,
    new_consumer,
    new_topic,
    numbered,
    produce,
    request,
    take,
    unique,
    values,
    wait_for,
)
from confluent_kafka import TopicPartition
from member import Member, poll_until, share

PARTITIONS = 4


def pilgrimage(*arguments: str) -> Any:
    return json.loads(subprocess.check_output([os.environ.get("BINARY", "pilgrimage"), *arguments, "--url", URL, "-o", "json"]))


def work(topic: str, members: list[Member]) -> None:
    """Each member receives the new records of its partitions and no others, and commits them."""
    sent = {partition: [unique("record").encode() for _ in range(10)] for partition in range(PARTITIONS)}
    records = [{"partition": partition, "value": value.decode()} for partition in sent for value in sent[partition]]
    http("POST", f"/v1/topics/{topic}/records", json=records)
    poll_until("the records", members, lambda: sum(len(member.received) for member in members) >= len(records))
    for member in members:
        equal(sorted(member.received), sorted(value for partition in member.owned for value in sent[partition]))
        member.received.clear()
        ends = member.consumer.position(member.consumer.assignment())
        equal({committed.error for committed in member.consumer.commit(offsets=ends, asynchronous=False)}, {None})


def join_and_leave(settings: Settings) -> list[int]:
    """Returns the partitions that the first member gave up when the second joined."""
    topic, group = new_topic("work", PARTITIONS), unique("workers")
    first = Member(group, topic, settings)
    share([first], PARTITIONS)
    work(topic, [first])

    second = Member(group, topic, settings)
    share([first, second], PARTITIONS)
    revoked = list(first.revoked)
    work(topic, [first, second])
    described = http("GET", f"/v1/groups/{group}")
    equal((described["state"], len(described["members"]), described["lag"]), ("stable", 2, 0))

    second.consumer.close()
    share([first], PARTITIONS)
    work(topic, [first])
    first.consumer.close()
    return revoked


def eager_rebalancing() -> None:
    equal(join_and_leave({}), list(range(PARTITIONS)))


def cooperative_rebalancing() -> None:
    equal(len(join_and_leave({"partition.assignment.strategy": "cooperative-sticky"})), PARTITIONS // 2)


def static_members_restart_without_a_rebalance() -> None:
    topic, group = new_topic("work", PARTITIONS), unique("static")
    names = ("one", "two")
    members = [Member(group, topic, {"group.instance.id": name}) for name in names]
    share(members, PARTITIONS)
    work(topic, members)
    generation = http("GET", f"/v1/groups/{group}")["generation"]

    # One of them is the group's leader.
    for number, name in enumerate(names):
        owned, other = set(members[number].owned), members[1 - number]
        other.revoked.clear()
        members[number].consumer.close()
        members[number] = Member(group, topic, {"group.instance.id": name})
        share(members, PARTITIONS)
        work(topic, members)
        equal((members[number].owned, other.revoked), (owned, []))

    described = http("GET", f"/v1/groups/{group}")
    equal((described["generation"], sorted(member["instance"] for member in described["members"])), (generation, list(names)))
    for member in members:
        member.consumer.close()


def offsets_are_shared_with_http_and_the_command_line() -> None:
    topic, group, sent = new_topic("invoices"), unique("billing"), numbered(10)
    produce(topic, values(sent))

    def resume(at: int) -> None:
        consumer = new_consumer(group)
        consumer.subscribe([topic])
        equal([message.value() for message in take(consumer, 2)], sent[at : at + 2])
        refused = request("PUT", f"/v1/groups/{group}/offsets", json={"to": "earliest", "topic": topic})
        assert refused.status_code == 409, refused.text
        # Closing commits.
        consumer.close()
        wait_for("an empty group", lambda: not http("GET", f"/v1/groups/{group}")["members"])
        equal(http("GET", f"/v1/groups/{group}/lag")["lag"], len(sent) - at - 2)

    resume(0)
    equal([(row["topic"], row["offset"], row["lag"]) for row in pilgrimage("group", "describe", group)["offsets"]], [(topic, 2, 8)])
    pilgrimage("group", "reset", group, "--topic", topic, "--to", "7")
    resume(7)
    http("PUT", f"/v1/groups/{group}/offsets", json={"to": "earliest", "topic": topic})
    resume(0)

    # A Kafka commit may move backwards, and an HTTP member continues from it.
    consumer = new_consumer(group)
    consumer.commit(offsets=[TopicPartition(topic, 0, 1, "checkpoint")], asynchronous=False)
    (committed,) = consumer.committed([TopicPartition(topic, 0)], TIMEOUT)
    equal((committed.offset, committed.metadata), (1, "checkpoint"))
    consumer.close()
    polled = http("POST", f"/v1/groups/{group}/poll", json={"topics": [topic], "wait": "30s"})
    equal([field(record, "value") for record in polled["records"]], sent[1:])


main(eager_rebalancing, cooperative_rebalancing, static_members_restart_without_a_rebalance, offsets_are_shared_with_http_and_the_command_line)
