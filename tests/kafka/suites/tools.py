"""Apache Kafka's command-line tools. Where Kafka can run the same commands, its output is the expectation."""

import json
import re
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from drivers import (
    Transactor,
    catches_up,
    command,
    consumer,
    prints,
    producer,
    redrive,
    tool,
)
from harness import (
    Cluster,
    Kafka,
    Node,
    equal,
    main,
    numbered,
    properties,
    run,
    scram,
    wait_for,
)

GROUPS = "consumer.group.ConsumerGroupCommand"
RESET = f"{GROUPS} --group shop:eu --reset-offsets --execute --topic orders"
# Each command, and a part of its output. Those with an exception fail.
COMMANDS = (
    ("TopicCommand --create --topic orders --config retention.ms=604800000 --config min.insync.replicas=1", "Created"),
    ("TopicCommand --create --topic orders", "TopicExistsException"),
    ("ConsoleProducer --topic orders --reader-property parse.key=true --reader-property parse.headers=true", ""),
    ("TopicCommand --alter --topic orders --partitions 2", ""),
    ("TopicCommand --describe --topic orders", "PartitionCount: 2"),
    ("TopicCommand --list --exclude-internal", "orders"),
    ("ConfigCommand --alter --topic orders --add-config compression.type=lz4,flush.ms=1000 --delete-config retention.ms", "Completed"),
    ("ConfigCommand --describe --topic orders", "compression.type=lz4"),
    (
        "consumer.ConsoleConsumer --topic orders --group shop:eu --from-beginning --max-messages 3"
        " --formatter-property print.key=true --formatter-property print.headers=true",
        "hop:2 key2 value2",
    ),
    (f"{GROUPS} --list", "shop:eu"),
    (f"{GROUPS} --describe --group shop:eu", "shop:eu orders 0 3 5 2"),
    (f"{RESET} --to-latest", "orders 0 5"),
    (f"{RESET}:0 --shift-by -3", "orders 0 2"),
    (f"{RESET}:0 --by-duration PT1H", "orders 0 0"),
    ("DeleteRecordsCommand --offset-json-file trim.json", "low_watermark: 1"),
    (f"{RESET} --to-earliest", "orders 0 1"),
    ("GetOffsetShell --topic orders", "orders:0:5"),
    ("GetOffsetShell --topic orders --time earliest", "orders:0:1"),
    (f"{GROUPS} --delete-offsets --group shop:eu --topic orders:1", "Successful"),
    (f"{GROUPS} --delete --group shop:eu", "successful"),
    ("TopicCommand --delete --topic orders", ""),
    ("TopicCommand --describe --topic orders", "IllegalArgumentException"),
)


def output(address: str, line: str, stdin: str = "", fails: bool = False) -> str:
    name, arguments = line.split(" ", 1)
    return re.sub(r"[ \t]+", " ", run(tool(name, address, arguments), stdin, fails))


def print_what_they_print_for_kafka() -> None:
    addresses = Node().address, Kafka().address
    Path("trim.json").write_text(json.dumps({"version": 1, "partitions": [{"topic": "orders", "partition": 0, "offset": 1}]}))
    records = "".join(f"hop:{it}\tkey{it}\tvalue{it}\n" for it in range(5))

    def lines(address: str, line: str, part: str) -> list[str]:
        text = output(address, line, records, fails := "Exception" in part)
        assert part in text, f"{line} printed:\n{text}"
        # Left out are messages of errors, ids, the brokers' own defaults, and eligible leader replicas.
        return [] if fails else sorted(re.sub(r"(TopicId|Leader|Replicas|Isr): \S+|synonyms=.*|Elr:.*", "", text).splitlines())

    with ThreadPoolExecutor() as pool:
        for line, part in COMMANDS:
            equal(*pool.map(lines, addresses, [line] * 2, [part] * 2))


def describe_running_groups() -> None:
    node = Node()
    node.produce("parcels", numbered(0, 5))
    for protocol in ("classic", "consumer"):
        prints(consumer("java", node.address, "parcels", {"group.id": protocol, "group.protocol": protocol}), numbered(0, 5))
        catches_up(node, protocol)
    redrive(node, "parcels")
    for option, pattern in {"offsets": r"parcels 0 \d+ \d+ 0 ", "members --verbose": ".* parcels:0", "state": ".* Stable 1"}.items():
        text = output(node.address, f"{GROUPS} --describe --all-groups --{option}")
        assert sorted(re.findall(rf"(?m)^(\w+) {pattern}", text)) == ["classic", "consumer"], text


def list_the_offsets_of_many_partitions() -> None:
    node, now = Node(), int(time.time() * 1000)
    node.append("times", [{"value": "tea", "timestamp": now - age} for age in (5, 0, 3)])
    equal(output(node.address, "GetOffsetShell --topic times --time max-timestamp"), "times:0:1\n")
    node.create("wide", 1000)
    equal(set(output(node.address, "GetOffsetShell --topic wide").split()), {f"wide:{it}:0" for it in range(1000)})


def measure_performance() -> None:
    node = Node()
    node.create("load", 3)
    text = output(node.address, "ProducerPerformance --topic load --num-records 50000 --record-size 200 --throughput -1")
    assert text.splitlines()[-1].startswith("50000 records sent"), text
    text = output(node.address, "ConsumerPerformance --topic load --num-records 50000 --timeout 120000")
    equal(text.splitlines()[-1].split(", ")[4], "50000")


def manage_transactions() -> None:
    node = Node()
    node.create("orders")
    Transactor("franz-go", node.address).do("init", "begin", "send 0 tea", "commit", "begin", "send 0 open")
    node.append("orders", [{"value": "milk"}])

    def table(arguments: str, *columns: str) -> list[list[str]]:
        head, *rows = map(str.split, output(node.address, f"TransactionsCommand {arguments}").splitlines())
        return [[row[head.index(column)] for column in columns] for row in rows]

    ((name, state, number, broker),) = table("list", "TransactionalId", "TransactionState", "ProducerId", "Coordinator")
    equal((name, state), ("shop:eu", "Ongoing"))
    equal(table("describe --transactional-id shop:eu", "ProducerId", "TopicPartitions"), [[number, "orders-0"]])
    equal(table("describe-producers --topic orders --partition 0", "ProducerId", "CurrentTransactionStartOffset"), [[number, "2"]])
    # An open transaction hangs only if its coordinator does not know it.
    equal(table(f"find-hanging --broker-id {broker} --max-transaction-timeout 0"), [])
    output(node.address, "TransactionsCommand forceTerminateTransaction --transactionalId shop:eu")
    wait_for("the abort", lambda: node.values("orders") == ["tea", "milk"])


def manage_acls() -> None:
    node = Node(secure=True)
    node.create("orders")
    shop = scram(*node.login("shop"), "SCRAM-SHA-256")
    admin = properties("admin", scram(*node.login("root", "admin")))

    def acls(arguments: str, config: str = admin, fails: bool = False) -> str:
        return output(node.address, f"AclCommand --command-config {config} --force {arguments}", fails=fails)

    def cannot_write() -> None:
        assert "AuthorizationException" in run(command("java", "produce", node.address, "orders", shop), "refused", fails=True)

    def listed(arguments: str = "") -> list[str]:
        return sorted(map(" ".join, re.findall(r"principal=User:shop, host=\*, operation=(\w+), permissionType=(\w+)", acls(f"--list {arguments}"))))

    cannot_write()
    acls("--add --allow-principal User:shop --producer --topic orders")
    acls("--add --allow-principal User:shop --consumer --topic ord --group read --resource-pattern-type prefixed")
    equal(listed("--topic orders"), ["CREATE ALLOW", "DESCRIBE ALLOW", "WRITE ALLOW"])
    equal({(it["resource"], it["name"]) for it in node.get("/v1/acls")["acls"]}, {("topic", "orders"), ("topic", "ord*"), ("group", "read*")})
    producer("java", node.address, "orders", shop).send(["allowed"])
    reader = consumer("java", node.address, "orders", shop)
    wait_for("the record", reader.lines)
    equal(reader.finish(), ["allowed"])
    assert "TransactionalIdAuthorizationException" in Transactor("java", node.address, shop).attempt("init")[0]
    acls("--add --allow-principal User:shop --producer --topic orders --transactional-id shop:eu")
    equal(listed("--transactional-id shop:eu"), ["DESCRIBE ALLOW", "WRITE ALLOW"])
    equal(Transactor("java", node.address, shop).do("init", "begin", "send 0 paid", "commit"), ["1"])
    acls("--remove --transactional-id shop:eu")
    acls("--add --deny-principal User:shop --operation Write --topic *")
    cannot_write()

    for arguments, name in {
        "--topic orders --operation Read --allow-host 127.0.0.1": "host",
        "--cluster --operation AlterConfigs": "alter_configs",
    }.items():
        text = acls(f"--add --allow-principal User:shop {arguments}", fails=True)
        assert re.search(f"(?i)InvalidRequestException: .*{name}", text), text
    assert "ClusterAuthorizationException" in acls("--list", properties("shop", shop), fails=True)
    acls("--remove --topic orders --resource-pattern-type match")
    equal(listed(), ["READ ALLOW"])


def move_replicas_and_describe_the_cluster() -> None:
    cluster = Cluster()
    node, reassign = cluster.node, "reassign.ReassignPartitionsCommand --reassignment-json-file moves.json"
    output(node.address, "TopicCommand --create --topic orders --replica-assignment 3,2")
    node.append("orders", [{"value": "tea"}])
    moves = [{"topic": "orders", "partition": index, "replicas": replicas} for index, replicas in enumerate([[1, 3], [1, 2]])]
    Path("moves.json").write_text(json.dumps({"version": 1, "partitions": moves}))
    started = output(node.address, f"{reassign} --execute")
    assert "Successfully started" in started
    wait_for("the moves", lambda: output(node.address, f"{reassign} --verify").count("is completed") == 2)
    output(node.address, "LeaderElectionCommand --election-type preferred --all-topic-partitions")
    text = output(node.address, "TopicCommand --describe --topic orders")
    equal(re.findall(r"Leader: (\d) Replicas: (\S+)", text), [("1", "1,3"), ("1", "1,2")])
    equal(node.values("orders"), ["tea"])
    equal(output(node.address, "TransactionsCommand find-hanging --broker-id 3").splitlines()[1:], [])

    # The plan that the tool has printed for a rollback also names log directories.
    Path("moves.json").write_text(re.findall(r"(?m)^\{.*", started)[0])
    output(node.address, f"{reassign} --execute")
    wait_for("the rollback", lambda: output(node.address, f"{reassign} --verify").count("is completed") == 2)
    equal(re.findall(r"Replicas: (\S+)", output(node.address, "TopicCommand --describe --topic orders")), ["3", "2"])

    text = output(node.address, "MetadataQuorumCommand describe --status")
    equal(sorted(re.findall(r'"id": (\d)', text)), ["1", "2", "3"])
    text = output(node.address, "MetadataQuorumCommand describe --replication")
    equal(sorted(line.split()[-1] for line in text.splitlines()[1:]), ["Follower", "Follower", "Leader"])
    assert re.search(r"metadata.version .* FinalizedVersionLevel: 4.0-IV3", output(node.address, "FeatureCommand describe"))


def manage_quotas() -> None:
    node = Node(secure=True)
    node.login("shop")
    users = f"ConfigCommand --command-config {properties('admin', scram(*node.login('root', 'admin')))} --entity-type users"
    output(node.address, f"{users} --entity-name shop --alter --add-config producer_byte_rate=1024,consumer_byte_rate=2048")
    equal(node.get("/v1/users/shop")["limits"], {"bytes_per_second": 3072})
    for name in ("", "--entity-name shop"):
        text = output(node.address, f"{users} {name} --describe")
        equal(sorted(re.findall(r"\w+_rate=\d+", text)), ["consumer_byte_rate=2048", "producer_byte_rate=1024"])
    output(node.address, f"{users} --entity-name shop --alter --delete-config producer_byte_rate,consumer_byte_rate")
    equal(node.get("/v1/users/shop")["limits"], {})


main(
    print_what_they_print_for_kafka,
    describe_running_groups,
    list_the_offsets_of_many_partitions,
    measure_performance,
    manage_transactions,
    manage_acls,
    move_replicas_and_describe_the_cluster,
    manage_quotas,
)
