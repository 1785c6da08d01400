"""Clusters of Apache Kafka and of Pilgrimage with their default settings, both managed through Kafka's protocol."""

import re
import shlex
import shutil
import subprocess
import time
from abc import ABC, abstractmethod
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from harness import (
    Command,
    Process,
    build,
    equal,
    free_address,
    http,
    java,
    properties,
    run,
    wait_for,
)
from wire import Connection

# From kafka-run-class.sh. The heaps are those of kafka-server-start.sh and of the performance tools' scripts.
JVM_FLAGS = """-server -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35 -XX:+ExplicitGCInvokesConcurrent
    -XX:MaxInlineLevel=15 -Djava.awt.headless=true""".split()
BROKER_HEAP, CLIENT_HEAP = ["-Xms1G", "-Xmx1G"], ["-Xmx512M"]
POLL_SECONDS = 0.01


def shipped_java(heap: list[str], log: str, *arguments: str) -> Command:
    options = ["-Djava.io.tmpdir=.", "-Duser.language=en", "-Duser.country=US", f"-Dorg.slf4j.simpleLogger.defaultLogLevel={log}"]
    return ["java", *heap, *JVM_FLAGS, *options, "-cp", build("apache"), *arguments]


def request(address: str, api: str, version: int, **fields: Any) -> Any:
    connection = Connection(address)
    with connection.socket, connection.input:
        if (response := connection.call(api, version, **fields)) is None:
            raise ConnectionError(f"{address} closed the connection during {api}")
        return response


class Servers(ABC):
    """One cluster. Its data is in the directory `name`."""

    def __init__(self, name: str, size: int) -> None:
        self.name, self.size = name, size
        self.addresses = [free_address() for _ in range(size)]
        self.peers = [free_address() for _ in range(size)]
        self.bootstrap = ",".join(self.addresses)
        self.processes: list[Process] = []

    @abstractmethod
    def launch(self) -> None:
        """Starts every node."""

    def reset(self) -> None:
        """Stops the nodes, and prepares empty storage."""
        while self.processes:
            self.processes.pop().kill()
        shutil.rmtree(self.name, ignore_errors=True)
        Path(self.name).mkdir()

    def wait_for_brokers(self) -> None:
        def complete() -> bool:
            for process in self.processes:
                process.lines()  # Fails if the node has.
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

    def leader(self, topic: str) -> Process:
        (address,) = (address for address, indexes in self.wait_until_in_sync(topic).items() if 0 in indexes)
        return self.processes[self.addresses.index(address)]

    def create(self, topic: str, partitions: int, settings: dict[str, int]) -> None:
        configs = [{"Name": name, "Value": str(value)} for name, value in (settings | {"min.insync.replicas": self.size // 2 + 1}).items()]
        topics = [{"Name": topic, "NumPartitions": partitions, "ReplicationFactor": self.size, "Configs": configs}]
        equal(request(self.addresses[0], "CreateTopics", 4, Topics=topics)["Topics"][0]["ErrorCode"], 0)
        self.wait_until_in_sync(topic, POLL_SECONDS if partitions == 1 else 0.1)

    def delete(self, topic: str) -> None:
        equal(request(self.addresses[0], "DeleteTopics", 4, TopicNames=[topic], TimeoutMs=60_000)["Responses"][0]["ErrorCode"], 0)

    def cpu_seconds(self) -> float:
        # The id that clock_getcpuclockid returns on Linux. /proc counts in steps of 10 ms.
        return sum(time.clock_gettime(~it.process.pid << 3 | 2) for it in self.processes)

    def mebibytes(self, field: str) -> float:
        """A figure of /proc/PID/status, for the node where it is highest."""
        statuses = "".join(Path(f"/proc/{it.process.pid}/status").read_text() for it in self.processes)
        return max(map(int, re.findall(rf"{field}:\s+(\d+)", statuses))) / 1024

    def disk_bytes(self) -> int:
        """The blocks of all nodes' files, with those that are only reserved."""
        # du fails if a file goes away meanwhile, and still prints the total.
        return int(subprocess.run(["du", "-sB1", self.name], capture_output=True, check=False).stdout.split()[0])


class Kafka(Servers):
    def reset(self) -> None:
        super().reset()
        for index in range(self.size):
            settings = {
                "node.id": index,
                "process.roles": "broker,controller",
                "listeners": f"PLAINTEXT://{self.addresses[index]},CONTROLLER://{self.peers[index]}",
                "controller.listener.names": "CONTROLLER",
                "controller.quorum.voters": ",".join(f"{number}@{peer}" for number, peer in enumerate(self.peers)),
                "log.dirs": f"{self.name}/{index}",
                "offsets.topic.replication.factor": self.size,
                # These only shorten waits that are not measured: for a new group, and for a deleted topic's disk space.
                "group.initial.rebalance.delay.ms": 0,
                "log.segment.delete.delay.ms": 200,
                "log.initial.task.delay.ms": 1000,
            }
            config = properties(f"{self.name}-{index}", settings)
            run(java("kafka.tools.StorageTool", "format", "--cluster-id", "PilgrimageBenchKafka0A", "--config", config))

    def launch(self) -> None:
        names = (f"{self.name}-{index}" for index in range(self.size))
        self.processes = [Process(name, shipped_java(BROKER_HEAP, "info", "kafka.Kafka", f"{name}.properties")) for name in names]
        self.wait_for_brokers()

    def delete(self, topic: str) -> None:
        super().delete(topic)
        wait_for(f"the files of {topic} to be deleted", lambda: not any(Path(self.name).glob(f"*/{topic}-*")))


class Pilgrimage(Servers):
    def __init__(self, name: str, size: int, binary: Path, flags: list[str]) -> None:
        super().__init__(name, size)
        self.binary, self.flags = binary, flags
        self.listen = [free_address() for _ in range(size)]

    def launch(self) -> None:
        for index in range(self.size):
            flags = ["--id", f"{self.name}-{index}", "--storage", f"{self.name}/{index}", "--listen", self.listen[index]]
            flags += ["--peer-listen", self.peers[index], "--kafka-listen", self.addresses[index], *self.flags]
            if index:
                flags += ["--join", self.peers[0], "--cluster-secret-file", f"{self.name}/0/cluster.key"]
            self.processes.append(Process(f"{self.name}-{index}", [self.binary, "start", *flags]))
            # The others need the first node's secret.
            if index in (0, self.size - 1):
                self.wait_for_brokers()
        url = f"http://{self.listen[0]}/v1/cluster"
        wait_for("all voters", lambda: self.size == 1 or all(it["voter"] for it in http("GET", url)["nodes"]), POLL_SECONDS)

    @contextmanager
    def profiled(self, output: Path, options: str) -> Iterator[None]:
        pids = ",".join(str(it.process.pid) for it in self.processes)
        # perf records while its command runs. This one reports that it has started, and ends with its input.
        command = ["perf", "record", "-q", "--no-buildid-cache", *shlex.split(options), "-p", pids, "-o", output, "--", "sh", "-c", "echo; cat"]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as perf:
            if not perf.stdout.readline():
                raise SystemExit("perf record did not start")
            yield
        equal(perf.returncode, 0)
