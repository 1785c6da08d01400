"""Clusters of Apache Kafka and of Pilgrimage with their default settings, both managed through Kafka's protocol."""

import functools
import importlib
import os
import subprocess
import sys
from abc import abstractmethod
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from types import ModuleType
from typing import Any
from unittest.mock import patch

from harness import (
    HOST,
    REPOSITORY,
    Node,
    Refused,
    Server,
    free_port,
    run,
    scratch,
    wait_for,
)

# From kafka-run-class.sh. The heaps are those of kafka-server-start.sh and of the performance tools' scripts.
JVM_FLAGS = """-server -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35 -XX:+ExplicitGCInvokesConcurrent
    -XX:MaxInlineLevel=15 -Djava.awt.headless=true""".split()
BROKER_HEAP, CLIENT_HEAP = ["-Xms1G", "-Xmx1G"], ["-Xmx512M"]
POLL_SECONDS = 0.01


@functools.cache
def class_path() -> str:
    return run(REPOSITORY / ".ci/build-kafka-clients", "apache").strip()


@functools.cache
def wire() -> ModuleType:
    """The protocol client of the Kafka tests. It imports their own module `harness`, so ours is hidden meanwhile."""
    suites = str(REPOSITORY / "tests/kafka/suites")
    with patch.dict(sys.modules), patch.object(sys, "path", [suites, *sys.path]), patch.dict(os.environ, PILGRIMAGE_BIN="unused"):
        del sys.modules["harness"]
        return importlib.import_module("wire")


def shipped_java(heap: list[str], log: str, *arguments: str) -> list[str]:
    options = ["-Djava.io.tmpdir=.", "-Duser.language=en", "-Duser.country=US", f"-Dorg.slf4j.simpleLogger.defaultLogLevel={log}"]
    return ["java", *heap, *JVM_FLAGS, *options, "-cp", class_path(), *arguments]


def request(address: str, api: str, version: int, **fields: Any) -> Any:
    connection = wire().Connection(address)
    with connection.socket, connection.input:
        if (response := connection.call(api, version, **fields)) is None:
            raise ConnectionError(f"{address} closed the connection during {api}")
        return response


class Servers(ExitStack):
    """One cluster. Its nodes and their data last until the next reset, or the end of the `with` block."""

    def __init__(self, name: str, size: int) -> None:
        super().__init__()
        self.name, self.size = name, size
        self.addresses = [f"{HOST}:{free_port()}" for _ in range(size)]
        self.bootstrap = ",".join(self.addresses)
        self.processes: list[Server] = []
        self.data: list[Path] = []

    @abstractmethod
    def launch(self) -> None:
        """Starts every node."""

    def reset(self) -> None:
        """Stops the nodes, and prepares empty storage."""
        self.close()
        self.processes = []

    def start_together(self, servers: Sequence[Server]) -> None:
        with ThreadPoolExecutor(self.size) as pool:
            self.processes += pool.map(self.enter_context, servers)
        self.wait_for_brokers()

    def wait_for_brokers(self) -> None:
        def complete() -> bool:
            for process in self.processes:
                process.log()  # Fails if the node has.
            return all(len(request(it, "Metadata", 7, Topics=[])["Brokers"]) == len(self.processes) for it in self.addresses[: len(self.processes)])

        wait_for(f"the brokers of {self.name}", complete, POLL_SECONDS)

    def leaders(self, topic: str) -> dict[str, list[int]]:
        """The partitions by their leader's address. Empty until all replicas are in sync and every leader serves."""
        metadata = request(self.addresses[0], "Metadata", 7, Topics=[{"Name": topic}], AllowAutoTopicCreation=False)
        brokers = {it["NodeId"]: f"{it['Host']}:{it['Port']}" for it in metadata["Brokers"]}
        leaders: dict[str, list[int]] = {}
        for partition in metadata["Topics"][0]["Partitions"]:
            if partition["LeaderId"] not in brokers or len(partition["IsrNodes"]) < self.size:
                return {}
            leaders.setdefault(brokers[partition["LeaderId"]], []).append(partition["PartitionIndex"])
        for address, indexes in leaders.items():
            ends = [{"Name": topic, "Partitions": [{"PartitionIndex": index, "Timestamp": -1} for index in indexes]}]
            if any(it["ErrorCode"] for it in request(address, "ListOffsets", 2, ReplicaId=-1, Topics=ends)["Topics"][0]["Partitions"]):
                return {}
        return leaders

    def wait_until_in_sync(self, topic: str, interval: float = 0.1) -> dict[str, list[int]]:
        return wait_for(f"the replicas of {topic}", lambda: self.leaders(topic), interval)

    def leader(self, topic: str) -> Server:
        (address,) = (address for address, indexes in self.wait_until_in_sync(topic).items() if 0 in indexes)
        return self.processes[self.addresses.index(address)]

    def create(self, topic: str, partitions: int, settings: Mapping[str, object]) -> None:
        configs = [{"Name": name, "Value": str(value)} for name, value in {**settings, "min.insync.replicas": self.size // 2 + 1}.items()]
        topics = [{"Name": topic, "NumPartitions": partitions, "ReplicationFactor": self.size, "Configs": configs}]
        if code := request(self.addresses[0], "CreateTopics", 4, Topics=topics)["Topics"][0]["ErrorCode"]:
            raise Refused(f"{self.name} did not create {topic}: error {code}")
        self.wait_until_in_sync(topic, POLL_SECONDS if partitions == 1 else 0.1)

    def delete(self, topic: str) -> None:
        if code := request(self.addresses[0], "DeleteTopics", 4, TopicNames=[topic], TimeoutMs=60_000)["Responses"][0]["ErrorCode"]:
            raise Refused(f"{self.name} did not delete {topic}: error {code}")

    def cpu_seconds(self) -> float:
        return sum(it.cpu_seconds() for it in self.processes)

    def mebibytes(self, field: str) -> float:
        return max(it.mebibytes(field) for it in self.processes)

    def disk_bytes(self) -> int:
        """The blocks of all nodes' files, with those that are only reserved."""
        # du fails if a file goes away meanwhile, and still prints the total.
        return int(subprocess.run(["du", "-scB1", *self.data], capture_output=True, check=False).stdout.split()[-2])


class Kafka(Servers):
    def __init__(self, size: int, heap: list[str] = BROKER_HEAP) -> None:
        super().__init__("kafka", size)
        self.heap, self.peer_ports = heap, [free_port() for _ in range(size)]

    def reset(self) -> None:
        super().reset()
        self.data = [self.enter_context(scratch()) / "data" for _ in range(self.size)]
        for index, data in enumerate(self.data):
            settings = {
                "node.id": index,
                "process.roles": "broker,controller",
                "listeners": f"PLAINTEXT://{self.addresses[index]},CONTROLLER://{HOST}:{self.peer_ports[index]}",
                "controller.listener.names": "CONTROLLER",
                "controller.quorum.voters": ",".join(f"{number}@{HOST}:{port}" for number, port in enumerate(self.peer_ports)),
                "log.dirs": data,
                "offsets.topic.replication.factor": self.size,
                # These only shorten waits that are not measured: for a new group, and for a deleted topic's disk space.
                "group.initial.rebalance.delay.ms": 0,
                "log.segment.delete.delay.ms": 200,
                "log.initial.task.delay.ms": 1000,
            }
            Path(f"{data}.properties").write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
            run(*shipped_java(CLIENT_HEAP, "warn", "kafka.tools.StorageTool"), "format", "--cluster-id", "PilgrimageBenchKafka0A", "--config", f"{data}.properties")

    def launch(self) -> None:
        command = shipped_java(self.heap, "info", "kafka.Kafka")
        self.start_together([Server(port, *command, f"{data}.properties") for port, data in zip(self.peer_ports, self.data, strict=True)])

    def delete(self, topic: str) -> None:
        super().delete(topic)
        wait_for(f"the files of {topic} to be deleted", lambda: not any(file for data in self.data for file in data.glob(f"{topic}-*")))


class Pilgrimage(Servers):
    def __init__(self, size: int, build: str, *flags: str, durability: str = "fsync") -> None:
        super().__init__(build, size)
        self.build, self.flags, self.durability = build, flags, durability

    def launch(self) -> None:
        def node(address: str, *flags: str) -> Node:
            return Node(self.build, f"--kafka-listen={address}", *self.flags, *flags)

        # The others need the first node's secret.
        first = node(self.addresses[0])
        self.start_together([first])
        self.call = first.call
        self.start_together([node(address, *first.join_flags()) for address in self.addresses[1:]])
        first.wait_for_voters(self.size)
        self.data = [it.directory / "data" for it in self.processes]

    def create(self, topic: str, partitions: int, settings: Mapping[str, object]) -> None:
        super().create(topic, partitions, settings)
        # Kafka's protocol has no such setting.
        if self.durability != "fsync":
            self.call("PATCH", f"/v1/topics/{topic}", {"durability": self.durability})
