"""Kafka Streams, Kafka Connect and Spring Kafka, each through `kill -9` of one of three nodes."""

import time
from collections import Counter
from pathlib import Path
from typing import Any

from drivers import (
    Settings,
    catches_up,
    connect_workers,
    prints,
    through_a_kill,
    tool,
    words,
)
from harness import (
    Cluster,
    Node,
    Process,
    equal,
    http,
    java,
    main,
    numbered,
    properties,
    run,
    scram,
    wait_for,
)
from wire import TRANSACTIONAL, Connection, batch

MINUTE = 60_000
START = (int(time.time()) // 60 - 10) * MINUTE


def visits(numbers: range) -> list[Any]:
    return [{"key": str(it), "value": f"page{it % 7} {it}", "timestamp": START + it % 3 * MINUTE} for it in numbers]


def counter(name: str, address: str, settings: Settings | None = None) -> Process:
    faster = {"commit.interval.ms": 100, "repartition.purge.interval.ms": 1000, "session.timeout.ms": 20000}
    return Process(name, java("Visits", *words(address, faster | {"state.dir": name, "num.stream.threads": 2} | (settings or {})), log="info"))


def counts(node: Node, application: Process, total: int) -> None:
    expected = Counter(f"{it['value'].split()[0]} {it['timestamp']}" for it in visits(range(total)))
    application.wait_for(f"the counts of {total} visits", lambda: {it["key"]: int(it["value"]) for it in node.records("counts")} == expected)
    application.wait_for("the purge of the repartition topic", lambda: not node.records("counter-pages-repartition"))


def streams() -> None:
    cluster = Cluster()
    for topic in ("visits", "counts"):
        cluster.node.create(topic, 3)
    first = counter("first", cluster.address)
    through_a_kill(cluster, "counter", lambda its: cluster.node.append("visits", visits(its)), lambda total: counts(cluster.node, first, total))
    catches_up(cluster.node, "counter")
    first.kill()

    # The second instance has no local state.
    cluster.node.post("/v1/topics/counter-visitors-changelog/compact")
    second = counter("second", cluster.address)
    cluster.node.append("visits", visits(range(900, 1000)))
    counts(cluster.node, second, 1000)
    equal(set(second.finish()), {"restored visitors"})


def streams_with_the_acls_of_kafka() -> None:
    node = Node(secure=True)
    admin, login = properties("admin", scram(*node.login("root", "admin"))), scram(*node.login("counter"))
    node.append("visits", visits(range(100)))
    node.create("counts")
    for grant in (
        "--topic visits --group counter --operation Read",
        "--topic counts --operation Write",
        "--topic counter- --resource-pattern-type prefixed --operation Create --operation Read --operation Write --operation Delete",
    ):
        run(tool("AclCommand", node.address, f"--command-config {admin} --add --allow-principal User:counter {grant}"))
    counts(node, counter("counter", node.address, login), 100)


def streams_names_the_missing_group_protocol() -> None:
    node = Node()
    node.create("visits")
    application = Process("counter", java("Visits", *words(node.address, {"group.protocol": "streams", "state.dir": "state"})))
    equal(wait_for("the application to fail", application.process.poll), 1)
    assert "does not support the STREAMS group protocol" in application.log()


def connect() -> None:
    cluster, source, sink = Cluster(), Path("source.txt"), Path("sink.txt")
    source.touch()
    workers = connect_workers(cluster.address)

    def rest(method: str, path: str, body: object = None) -> Any:
        return wait_for(path, lambda: [http(method, f"{next(iter(workers))}/connectors/{path}", body)])[0]

    def line(number: int) -> str:
        return str(number) if number % 100 else f"not JSON {number}"

    def send(numbers: range) -> None:
        with source.open("a") as file:
            file.writelines(f"{line(it)}\n" for it in numbers)

    def arrived(total: int) -> None:
        dead = set(map(line, range(0, total, 100)))
        wait_for(f"{total} lines", lambda: set(sink.read_text().splitlines()) == set(map(line, range(total))) - dead)
        wait_for("the dead letters", lambda: set(cluster.node.values("dead")) == dead)

    creation = {"topic.creation.default.partitions": 3, "topic.creation.default.replication.factor": 3}
    rest("PUT", "source/config", {"connector.class": "FileStreamSource", "file": source.name, "topic": "lines"} | creation)
    send(range(1))
    wait_for("the source's topic", lambda: cluster.node.records("lines"))
    errors = {"errors.tolerance": "all", "errors.deadletterqueue.topic.name": "dead", "errors.deadletterqueue.context.headers.enable": True}
    parsing = {"value.converter": "org.apache.kafka.connect.json.JsonConverter", "value.converter.schemas.enable": False}
    rest("PUT", "sink/config", {"connector.class": "FileStreamSink", "file": sink.name, "topics": "lines"} | errors | parsing)
    through_a_kill(cluster, "workers", send, arrived)
    assert "DataException" in dict(cluster.node.records("dead")[0]["headers"])["__connect.errors.exception.stacktrace"]

    # The other worker continues the source at its stored position.
    wait_for("the source's offset", lambda: [it["offset"] for it in rest("GET", "source/offsets")["offsets"]] == [{"position": source.stat().st_size}])
    before = len(cluster.node.records("lines"))
    workers.pop("http://" + rest("GET", "source/status")["tasks"][0]["worker_id"]).kill()
    send(range(900, 1000))
    arrived(1000)
    equal(len(cluster.node.records("lines")), before + 100)

    catches_up(cluster.node, "connect-sink")
    rest("PUT", "sink/stop")
    rest("DELETE", "sink/offsets")
    sink.unlink()
    rest("PUT", "sink/resume")
    arrived(1000)


def leave_open(node: Node, topic: str, key: bytes, value: bytes) -> None:
    """Writes a record in a transaction that does not end."""
    connection, name = Connection(node.address), {"TransactionalId": topic}
    connection.call("FindCoordinator", 1, Key=topic, KeyType=1)
    it = wait_for("a producer id", lambda: not (it := connection.call("InitProducerId", 0, TransactionTimeoutMs=900_000, **name))["ErrorCode"] and it)
    number, epoch = it["ProducerId"], it["ProducerEpoch"]
    connection.call("AddPartitionsToTxn", 0, V3AndBelowTransactionalId=topic, V3AndBelowProducerId=number, V3AndBelowProducerEpoch=epoch,
                    V3AndBelowTopics=[{"Name": topic, "Partitions": [0]}])
    records = batch((START, key, value, []), attributes=TRANSACTIONAL, producer=(number, epoch, 0))
    data = [{"Name": topic, "PartitionData": [{"Index": 0, "Records": records}]}]
    response = connection.call("Produce", 7, Acks=-1, TimeoutMs=MINUTE, TopicData=data, **name)
    equal(response["Responses"][0]["PartitionResponses"][0]["ErrorCode"], 0)


def a_global_table_and_connect_start_behind_an_open_transaction() -> None:
    node = Node("one", "--kafka-read-uncommitted")
    for topic in ("prices", "connect-offset"):
        node.create(topic, cleanup="compact")
    leave_open(node, "prices", b"milk", b"open")
    node.append("prices", [{"key": "tea", "value": "behind"}])
    equal(run(java("Prices", *words(node.address, {"state.dir": "state"}))).split(), ["open", "behind"])

    leave_open(node, "connect-offset", b'["other",{"filename":"other.txt"}]', b'{"position":1}')
    url, _ = connect_workers(node.address, {f"{it}.storage.replication.factor": -1 for it in ("config", "offset", "status")})
    Path("source.txt").write_text("tea\n")
    config = {"connector.class": "FileStreamSource", "file": "source.txt", "topic": "lines"}
    wait_for("the connector", lambda: http("PUT", f"{url}/connectors/source/config", config))
    wait_for("its record", lambda: node.values("lines") == ["tea"])


def spring() -> None:
    cluster = Cluster()
    shop = Process("shop", java("Shop", *words(cluster.address), log="info"))

    def arrived(total: int) -> None:
        dead = set(numbered(0, total)[::100])
        prints(shop, set(numbered(0, total)) - dead)
        wait_for("the dead letters", lambda: set(cluster.node.values("orders-dlt")) == dead)

    through_a_kill(cluster, "shop", lambda its: shop.send(numbered(its.start, its.stop)), arrived)
    catches_up(cluster.node, "shop")
    shop.finish()
    equal(sorted(cluster.node.values("orders")), numbered(0, 900))
    assert "sold out" in dict(cluster.node.records("orders-dlt")[0]["headers"])["kafka_dlt-exception-stacktrace"]


main(
    streams,
    streams_with_the_acls_of_kafka,
    streams_names_the_missing_group_protocol,
    connect,
    a_global_table_and_connect_start_behind_an_open_transaction,
    spring,
)
