"""Transactional producers and their readers on one node. A client's name selects its cases."""

import re

from drivers import (
    CLIENTS,
    NEW_PROTOCOL,
    SCRIPTS,
    Settings,
    Transactor,
    catches_up,
    consumer,
    for_each,
    prints,
)
from harness import Node, equal, main, wait_for


def start() -> Node:
    node = Node()
    node.create("orders", 2)
    return node


def shows(node: Node, *values: str) -> None:
    """Markers may follow the response to a commit, so this waits for the values. There must be no others."""
    wait_for(f"the values {values}", lambda: set(values) <= set(node.values("orders")))
    equal(sorted(node.values("orders")), sorted(values))


def is_fenced(producer: Transactor) -> None:
    (answer,) = producer.attempt("commit")
    assert re.match("(?i)error .*(fenced|old epoch)", answer), answer


def commits_and_aborts_records_and_offsets(client: str, settings: Settings | None = None) -> None:
    node = start()
    node.produce("inputs", ["first", "second"])
    producer = Transactor(client, node.address, {"group.id": "workers"} | (settings or {}))

    def committed() -> list[int]:
        return [it["offset"] for it in node.get("/v1/groups/workers")["offsets"] if it.get("offset")]

    equal(producer.do("init", "begin", "take", "send 0 tea", "send 1 milk"), ["0", "0"])
    node.append("orders", [{"partition": 0, "value": "plain"}])
    equal((node.values("orders"), committed()), ([], []))
    producer.do("commit")
    shows(node, "tea", "milk", "plain")
    equal(wait_for("the offset", committed), [1])

    # Each marker takes an offset.
    equal(producer.do("begin", "take", "send 0 aborted", "send 1 aborted", "abort"), ["3", "2"])
    equal(producer.do("begin", "send 0 rice", "send 1 salt", "commit"), ["5", "4"])
    shows(node, "tea", "milk", "plain", "rice", "salt")
    equal(committed(), [1])


def commits_offsets_in_the_consumer_protocol(client: str) -> None:
    commits_and_aborts_records_and_offsets(client, NEW_PROTOCOL)


def is_fenced_by_its_successor(client: str) -> None:
    node = start()
    first, second = Transactor(client, node.address), Transactor(client, node.address)
    first.do("init", "begin", "send 0 fenced", "send 1 fenced")
    second.do("init", "begin", "send 0 tea")
    is_fenced(first)
    second.do("send 1 milk", "commit")
    shows(node, "tea", "milk")


def is_fenced_by_its_timeout(client: str) -> None:
    node = start()
    # On a busy machine, a short transaction may time out before its record is written.
    producers = (Transactor(client, node.address, {"transaction.timeout.ms": timeout}) for timeout in (2000, 10_000, 50_000))
    slow = next(it for it in producers if it.attempt("init", "begin", "send 0 late")[-1].isdigit())
    node.append("orders", [{"partition": 0, "value": "plain"}])
    shows(node, "plain")
    is_fenced(slow)
    shows(node, "plain")


def resumes_a_commit_in_another_process(client: str) -> None:
    node = start()
    first, second = Transactor(client, node.address), Transactor(client, node.address)
    number, epoch, *_ = first.do("init", "begin", "send 0 tea", "send 1 milk", "describe")[-1].split()
    first.kill()
    node.kill()
    node.start()
    # Flink commits again if it recovers twice from one checkpoint.
    for _ in range(2):
        second.do(f"resume {number} {epoch}", "commit")
        shows(node, "tea", "milk")


def administers_transactions(client: str) -> None:
    node = start()
    producer = Transactor(client, node.address)
    node.append("orders", [{"partition": 0, "value": "before"}])
    number, description = producer.do("init", "begin", "send 0 fenced", "describe")[-1].split(" ", 1)
    equal(description, "0 Ongoing 600000 [orders-0]")
    equal(producer.do("list", "producers", "fence"), [f"[shop:eu {number} Ongoing]", f"[{number} from 1]", number])
    node.append("orders", [{"partition": 0, "value": "after"}])
    shows(node, "before", "after")
    equal(producer.do("producers"), [f"[{number} from -1]"])
    is_fenced(producer)


def reads_past_markers_and_aborted_records(client: str) -> None:
    node = start()
    producer = Transactor("franz-go", node.address)
    # One partition ends with a commit marker. The other starts and ends with aborted records.
    aborted = ("begin", "send 1 aborted", "abort")
    producer.do("init", *aborted, "begin", "send 0 tea", "send 1 milk", "commit", *aborted)
    reader = consumer(client, node.address, "orders", {"auto.commit.interval.ms": 200})
    prints(reader, ["tea", "milk"])
    catches_up(node)
    producer.do(*aborted, "begin", "send 0 rice", "send 1 salt", "commit", *aborted)
    prints(reader, ["rice", "salt"])
    catches_up(node)
    # kafka-go returns markers as messages, also from Kafka.
    equal(sorted(it for it in reader.finish() if not (client == "kafka-go" and it.startswith("\0"))), ["milk", "rice", "salt", "tea"])


main(
    **for_each(["java", "java3", "franz-go", *SCRIPTS], commits_and_aborts_records_and_offsets, is_fenced_by_its_successor, is_fenced_by_its_timeout),
    **for_each(["java"], commits_offsets_in_the_consumer_protocol, resumes_a_commit_in_another_process, administers_transactions),
    **for_each([*CLIENTS, *SCRIPTS], reads_past_markers_and_aborted_records),
)
