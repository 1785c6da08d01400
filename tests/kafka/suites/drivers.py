"""Runs the programs in ../java, ../go and ../workers. Each takes `ACTION TOPIC NAME=VALUE...`, and otherwise uses its client's defaults.

produce  Sends each line of its input as key and value, with the header source=test, and prints it once it is acknowledged.
consume  Prints the values of the topics as a member of `group.id`, from the earliest offset, until its input ends.
         With `partition`, the Java client and franz-go read that partition and join no group.
admin    Makes admin calls and prints their results.
transact Runs each line of its input, and prints `ok`, a result or `error ...`. The commands are `init`, `begin`, `commit`, `abort`,
         `send PARTITION VALUE`, which prints the offset, and `take`, which reads a record of `inputs` and adds its offset to the transaction.
"""

import itertools
import subprocess
import threading
from collections.abc import Callable, Iterable
from functools import cache, partial

from harness import (
    ROOT,
    Cluster,
    Command,
    Node,
    Process,
    build,
    cleanup,
    free_address,
    http,
    java,
    properties,
    wait_for,
)
from wire import Connection

Settings = dict[str, object]
CLIENTS = ("java", "java3", "franz-go", "sarama", "kafka-go")
# These have only `consume` and `transact`. The scripts in the directory above test the rest.
SCRIPTS = {"confluent-kafka": "client.py", "kafkajs": "client.cjs"}
# These are used only for `consume`. The values are the arguments of `script`.
READERS = {"kafka-python": ("kafka_python.py",), "librdkafka2.6": ("client.py", "librdkafka2.6")}
# The clients that have KIP-848 and KIP-320.
MODERN = ("java", "franz-go")
NEW_PROTOCOL: Settings = {"group.protocol": "consumer"}

numbers = itertools.count()


def words(address: str, settings: Settings | None = None) -> list[str]:
    return [f"{name}={value}" for name, value in ({"bootstrap.servers": address} | (settings or {})).items()]


@cache
def script(name: str, pins: str = "") -> Command:
    """A Python or JavaScript program in ../workers, with the packages that the directory `pins` of tests/kafka lists."""
    tools = subprocess.check_output([ROOT / ".ci/install-tools", ROOT / "tests/kafka" / pins], text=True).strip()
    interpreter = [f"{tools}/venv/bin/python", "-B", "-u"] if name.endswith(".py") else ["env", f"NODE_PATH={tools}/node_modules", "node"]
    return [*interpreter, ROOT / "tests/kafka/workers" / name]


def command(client: str, action: str, address: str, topic: str, settings: Settings | None = None) -> Command:
    if client in SCRIPTS:
        program = script(SCRIPTS[client])
    elif client in READERS:
        program = script(*READERS[client])
    else:
        program = java("Client", jars=client, log="info") if client.startswith("java") else [build("go"), client]
    return [*program, action, topic, *words(address, settings)]


def producer(client: str, address: str, topic: str, settings: Settings | None = None) -> Process:
    return Process(f"producer-{next(numbers)}", command(client, "produce", address, topic, settings))


def consumer(client: str, address: str, topics: str, settings: Settings | None = None) -> Process:
    return Process(f"consumer-{next(numbers)}", command(client, "consume", address, topics, {"group.id": "readers"} | (settings or {})))


class Transactor(Process):
    """A transactional producer for one topic."""

    def __init__(self, client: str, address: str, settings: Settings | None = None, topic: str = "orders") -> None:
        settings = {"transactional.id": "shop:eu", "transaction.timeout.ms": 600_000} | (settings or {})
        super().__init__(f"transactor-{next(numbers)}", command(client, "transact", address, topic, settings))

    def attempt(self, *commands: str) -> list[str]:
        before = len(self.lines())
        self.send(commands)
        wait_for(f"the answers to {commands}", lambda: len(self.lines()) >= before + len(commands), 0.02)
        return self.lines()[before:]

    def do(self, *commands: str) -> list[str]:
        """Returns the results of those commands that have one."""
        answers = self.attempt(*commands)
        assert not any(it.startswith("error") for it in answers), f"{commands}: {answers}"
        return [it for it in answers if it != "ok"]


def connect_workers(address: str, more: Settings | None = None) -> dict[str, Process]:
    """Two workers of Kafka Connect, by their URLs."""
    settings = {"bootstrap.servers": address, "group.id": "workers", "plugin.discovery": "service_load"} | (more or {})
    settings |= {"offset.flush.interval.ms": 1000, "scheduled.rebalance.max.delay.ms": 0}
    settings |= {f"{kind}.storage.topic": f"connect-{kind}" for kind in ("config", "offset", "status")}
    settings |= {f"{part}.converter": "org.apache.kafka.connect.storage.StringConverter" for part in ("key", "value")}
    workers = {}
    for name in ("first", "second"):
        url = f"http://{free_address()}"
        config = properties(name, settings | {"listeners": url})
        workers[url] = Process(name, java("org.apache.kafka.connect.cli.ConnectDistributed", config, log="info"))
        workers[url].wait_for("the worker", lambda url=url: http("GET", f"{url}/health"))
    return workers


class Load:
    """Writes a record to a topic every `interval` seconds with franz-go, which retries for as long as a fault lasts."""

    def __init__(self, address: str, topic: str, interval: float) -> None:
        self.producer, stop = producer("franz-go", address, topic), threading.Event()

        def write() -> None:
            values = (f"{topic}-{number}" for number in itertools.count())
            while not stop.wait(interval):
                self.producer.send([next(values)])

        thread = threading.Thread(target=write)
        thread.start()
        cleanup.callback(thread.join)
        cleanup.callback(stop.set)

    def acknowledged(self) -> set[str]:
        """Waits for one more acknowledgement, so that a stalled producer fails the case."""
        before = len(self.producer.lines())
        wait_for(f"a write of {self.producer.name}", lambda: len(self.producer.lines()) > before)
        return set(self.producer.lines())


def mark_ends(node: Node, topic: str) -> set[str]:
    """Appends a record to each partition, and returns their values."""
    values = [f"{topic}/{it['partition']}-end-{next(numbers)}" for it in node.partitions(topic)]
    node.append(topic, [{"partition": partition, "value": value} for partition, value in enumerate(values)])
    return set(values)


def prints(process: Process, lines: Iterable[str]) -> None:
    expected = set(lines)
    wait_for(f"{len(expected)} lines of {process.name}", lambda: expected <= set(process.lines()))


def catches_up(node: Node, group: str = "readers") -> None:
    """Waits until the group has committed everything."""

    def is_done() -> bool:
        return {partition.get("lag") for partition in node.get(f"/v1/groups/{group}")["offsets"]} == {0}

    wait_for(f"the lag of {group} to be 0", is_done)


def redrive(node: Node, topic: str) -> None:
    """Leaves a gap at the end of the topic: only the queue receives the copy of a dead letter."""
    (message,) = wait_for("a message", lambda: node.post(f"/v1/queues/{topic}/acquire")["messages"])
    node.post(f"/v1/queues/{topic}/acknowledge", {"reject": [{"token": message["token"], "reason": "torn"}]})
    wait_for("the dead letter", lambda: node.records(f"{topic}.dead-letters"))
    node.cli("queue", "redrive", topic)


def metric(node: Node, name: str) -> float:
    lines = node.get("/metrics").splitlines()
    return sum(float(line.split()[-1]) for line in lines if line.startswith(name))


def requests(node: Node) -> float:
    return metric(node, "pilgrimage_kafka_requests_total")


def coordinator(cluster: Cluster, key: str, is_transaction: bool = False) -> Node:
    connection, ports = Connection(cluster.node.address), {int(node.address.split(":")[1]): node for node in cluster.nodes}
    return wait_for("a coordinator", lambda: ports.get(connection.call("FindCoordinator", 1, Key=key, KeyType=is_transaction)["Port"]))


def through_a_kill(cluster: Cluster, group: str, send: Callable[[range], None], arrived: Callable[[int], None]) -> None:
    """Sends the records 0 to 899, and kills the group's coordinator while some of them are under way.

    `arrived` waits for a number of records. The node also leads partitions, since those of every topic are distributed.
    """
    send(range(300))
    arrived(300)
    cluster.wait_until_in_sync()
    victim = coordinator(cluster, group)
    send(range(300, 600))
    cluster.kill(victim)
    send(range(600, 900))
    arrived(900)


def tool(name: str, address: str, arguments: str) -> Command:
    """One of Kafka's command-line tools."""
    package = "kafka.admin" if name == "ConfigCommand" else "org.apache.kafka.tools"
    return java(f"{package}.{name}", "--bootstrap-server", address, *arguments.split())


def for_each(clients: Iterable[str], *cases: Callable[[str], None]) -> dict[str, Callable[[], None]]:
    return {f"{client}.{case.__name__}": partial(case, client) for client in clients for case in cases}
