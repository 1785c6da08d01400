"""The workloads, which the sides run in turns on clusters of one size."""

import argparse
import os
import statistics
import sys
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, NamedTuple

from client import PAYLOADS, Client, Figures
from harness import BINARY
from servers import Kafka, Pilgrimage, Servers

# For all replicas of all sides. A workload deletes its topics before the next one starts.
DISK_BYTES = 8 * 10**9
RECORD_OVERHEAD_BYTES = 20
# For each second of a turn: the size of the turn that estimates a side's rate, and the records of a latency turn.
TRIAL_BYTES = 16 * 2**20
LATENCY_RECORDS = 600


class Side(NamedTuple):
    name: str
    servers: Servers
    topic_settings: dict[str, int]


def rotated(sides: list[Side], rounds: int) -> Iterator[tuple[int, Side]]:
    return ((number, sides[(number + index) % len(sides)]) for number in range(rounds) for index in range(len(sides)))


@contextmanager
def topics(sides: list[Side], partitions: int) -> Iterator[dict[str, str]]:
    names = {side.name: uuid.uuid4().hex[:8] for side in sides}
    for side in sides:
        side.servers.create(names[side.name], partitions, side.topic_settings)
    yield names
    for side in sides:
        side.servers.delete(names[side.name])


class Comparison:
    def __init__(self, args: argparse.Namespace, nodes: int, client: Client, turns: list[dict[str, Any]]) -> None:
        self.args, self.nodes, self.client, self.turns = args, nodes, client, turns
        kafka = Kafka("kafka", nodes)
        sides = [Side("pilgrimage", Pilgrimage("pilgrimage", nodes, BINARY), {}), Side("kafka", kafka, {}), Side("kafka-flush", kafka, {"flush.messages": 1})]
        self.sides = [side for side in sides if side.name in args.sides]
        if args.baseline:
            self.sides.append(Side("baseline", Pilgrimage("baseline", nodes, args.baseline), {}))
        # One side for each cluster, for the workloads that do not depend on flushing.
        self.clusters = [side for side in self.sides if side.name != "kafka-flush" or "kafka" not in args.sides]
        self.latency_records = max(10, int(LATENCY_RECORDS * args.seconds))

    def run(self) -> None:
        chosen = set(self.args.workloads)
        self.start()
        if chosen - {"start"}:
            for side in self.clusters:
                self.warm_up(side.servers)
        for partitions in self.args.partitions:
            if chosen & {"produce", "consume"}:
                for payload in self.args.payloads:
                    self.throughput(partitions, payload)
            if "latency" in chosen:
                self.latency(partitions)
        # Last, because a restarted JVM is cold.
        if "kill" in chosen:
            for partitions in self.args.partitions:
                self.kill(partitions)

    def record(self, workload: str, partitions: int, number: int, side: Side, figures: Figures) -> None:
        if workload.split()[0] in self.args.workloads:
            self.turns.append({"workload": workload, "nodes": self.nodes, "partitions": partitions, "round": number, "side": side.name} | figures)
            shown = " ".join(f"{name}={figures[name]:,.2f}" for name in ("rate", "cpu_us", "p50_ms", "p99_ms", "seconds") if name in figures)
            print(f"{time.strftime('%X')} {workload}, {self.nodes}x{partitions}, {side.name}: {shown}", file=sys.stderr)

    def settle(self) -> None:
        """A turn must not pay for the last one's unflushed writes, or for a JVM that is still compiling."""
        os.sync()
        for _ in range(20):
            before = sum(side.servers.cpu_seconds() for side in self.clusters)
            time.sleep(0.05)
            if sum(side.servers.cpu_seconds() for side in self.clusters) - before < 0.015:
                return

    def measure(self, workload: str, partitions: int, sides: list[Side], turn: Callable[[Side], Figures]) -> None:
        for number, side in rotated(sides, self.args.rounds):
            self.settle()
            self.record(workload, partitions, number, side, turn(side))
        if self.args.profile and workload.split()[0] in self.args.workloads:
            for side in sides:
                if isinstance(side.servers, Pilgrimage):
                    name = f"{side.name}-{workload.replace(' ', '-')}-{self.nodes}x{partitions}.data"
                    self.settle()
                    with side.servers.profiled(self.args.profile / name, self.args.perf_options):
                        turn(side)

    def start(self) -> None:
        for number, side in rotated(self.clusters, self.args.restarts if "start" in self.args.workloads else 1):
            side.servers.reset()
            self.settle()
            began = time.monotonic()
            side.servers.launch()
            with topics([side], 1):
                self.record("start", 1, number, side, {"seconds": time.monotonic() - began, "memory_mib": side.servers.mebibytes_per_node()})

    def trial_records(self, size: int) -> int:
        return max(1, min(int(TRIAL_BYTES * self.args.seconds), DISK_BYTES // 100) // size)

    def warm_up(self, servers: Servers) -> None:
        """Repeats every kind of request, with leaders on all nodes. Without Kafka, this still has to warm up the client."""
        seconds = self.args.warmup * ((self.nodes + 1) / 2 if isinstance(servers, Kafka) else 1 / 4)
        deadline = time.monotonic() + seconds
        sides = [side for side in self.sides if side.servers is servers]
        while time.monotonic() < deadline:
            with topics(sides, 2 * self.nodes) as names:
                for topic in names.values():
                    counts = {PAYLOADS[name]: self.trial_records(PAYLOADS[name].size) for name in self.args.payloads}
                    for payload, records in counts.items():
                        self.client.produce(servers, topic, records, payload)
                    self.client.consume(servers, topic, sum(counts.values()))
                    self.client.latency(servers, topic, self.latency_records)

    def throughput(self, partitions: int, name: str) -> None:
        payload = PAYLOADS[name]
        sides = self.sides if "produce" in self.args.workloads else self.clusters
        with topics(sides, partitions) as topic:
            stored = dict.fromkeys(topic, 0)

            def produce(side: Side, records: int) -> Figures:
                stored[side.name] += records
                return self.client.produce(side.servers, topic[side.name], records, payload)

            def consume(side: Side) -> Figures:
                return self.client.consume(side.servers, topic[side.name], stored[side.name])

            trial = self.trial_records(payload.size)
            # The first write to a partition is slow, so only the second trial counts.
            rates = {side.name: produce(side, trial if number else trial // 4 + 1)["rate"] for number, side in rotated(sides, 2)}
            # The sides that are consumed must hold equally many records.
            common = statistics.harmonic_mean([rates[side.name] for side in self.clusters])
            rates |= {side.name: common for side in self.clusters}
            capacity = DISK_BYTES // (len(sides) * self.nodes * (payload.size + RECORD_OVERHEAD_BYTES))
            limit = (capacity - max(stored.values())) // (self.args.rounds + bool(self.args.profile))
            counts = {side: min(limit, max(trial, int(rate * self.args.seconds))) for side, rate in rates.items()}
            self.measure(f"produce {name}", partitions, sides, lambda side: produce(side, counts[side.name]))
            if "consume" in self.args.workloads:
                for side in self.clusters:
                    # Makes up for a profiled turn.
                    if missing := max(stored[it.name] for it in self.clusters) - stored[side.name]:
                        produce(side, missing)
                    # Unmeasured, or the side that goes first would pay for the client's change of workload.
                    consume(side)
                self.measure(f"consume {name}", partitions, self.clusters, consume)

    def latency(self, partitions: int) -> None:
        with topics(self.sides, partitions) as topic:
            for side in self.sides:
                with self.writer(side.servers, topic[side.name], partitions):
                    self.client.latency(side.servers, topic[side.name], max(10, self.latency_records // 3))
            self.measure("latency", partitions, self.sides, lambda side: self.client.latency(side.servers, topic[side.name], self.latency_records))

    @contextmanager
    def writer(self, servers: Servers, topic: str, partitions: int) -> Iterator[Callable[[], str]]:
        """Writes a record to every partition, and yields a function that does so again with the same producer."""
        command = f"write {topic} {partitions}"
        self.client.call(f"connect {servers.bootstrap}")
        self.client.call(command)
        yield lambda: self.client.call(command)
        self.client.call("disconnect")

    def kill(self, partitions: int) -> None:
        for number, side in rotated(self.clusters, self.args.restarts):
            with topics([side], partitions) as topic, self.writer(side.servers, topic[side.name], partitions) as write:
                self.settle()
                victim = side.servers.leader(topic[side.name])
                began = time.monotonic()
                victim.kill()
                if self.nodes == 1:
                    victim.start()
                write()
                self.record("kill", partitions, number, side, {"seconds": time.monotonic() - began})
                if self.nodes > 1:
                    victim.start()
                side.servers.wait_for_brokers()
                side.servers.wait_until_in_sync(topic[side.name])
