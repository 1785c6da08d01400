"""The workloads, which the sides run in turns on clusters of one size."""

import argparse
import os
import shlex
import statistics
import subprocess
import sys
import threading
import time
import uuid
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import Any, NamedTuple

from harness import TIMEOUT_SECONDS, Figures, alternating, perf

from .client import Client
from .servers import Kafka, Pilgrimage, Servers

# The records of a turn that warms up, or that estimates a side's rate.
TRIAL_RECORDS = 100_000
# The records for each second of an end-to-end turn, and of a turn at a fixed rate.
LATENCY_RECORDS = 600
STEADY_RATE = 10_000
# The backlog that is replayed again and again.
REPLAY_RECORDS = 500_000
# The topic settings of Kafka's sides.
PEERS = {"kafka": {}, "kafka-flush": {"flush.messages": 1}}


class Side(NamedTuple):
    name: str
    servers: Servers
    topic_settings: dict[str, int]


def seconds(runs: list[Figures]) -> float:
    return sum(it["records"] / it["rate"] for it in runs)


def combined(runs: list[Figures]) -> Figures:
    """The figures of a turn that consists of several runs of a tool."""
    counts = [it["records"] for it in runs]
    means = {name: statistics.fmean([it[name] for it in runs], counts) for name in runs[0]}
    return means | {"records": sum(counts), "rate": sum(counts) / seconds(runs), "seconds": seconds(runs)}


@contextmanager
def topics(sides: list[Side], partitions: int, codec: str = "") -> Iterator[dict[str, str]]:
    names = {side.name: uuid.uuid4().hex[:8] for side in sides}
    compression = {"compression.type": codec.removesuffix("-topic")} if codec.endswith("-topic") else {}
    for side in sides:
        side.servers.create(names[side.name], partitions, {**side.topic_settings, **compression})
    yield names
    for side in sides:
        side.servers.delete(names[side.name])


@contextmanager
def replaying(servers: Servers, topic: str) -> Iterator[None]:
    """Meanwhile, a consumer reads the topic from its start, as fast as it can."""
    done = threading.Event()

    def replay() -> None:
        while not done.is_set():
            subprocess.run(["kcat", "-b", servers.bootstrap, "-C", "-t", topic, "-e", "-q", "-f", ""], check=True, timeout=TIMEOUT_SECONDS)

    with ThreadPoolExecutor(1) as pool:
        consumer = pool.submit(replay)
        try:
            yield
        finally:
            done.set()
        consumer.result()


class Comparison:
    def __init__(self, args: argparse.Namespace, nodes: int, client: Client, turns: list[dict[str, Any]]) -> None:
        self.args, self.nodes, self.client, self.turns = args, nodes, client, turns
        kafka, flags = Kafka(nodes), ["--kafka-fetch-as-stored"] if args.fetch_as_stored else []
        self.sides = [Side(name, Pilgrimage(nodes, build, *flags, durability=args.durability), {}) for name, build in zip(("pilgrimage", "baseline"), args.builds, strict=False)]
        self.sides += [Side(name, kafka, PEERS[name]) for name in args.beside]
        # One side for each cluster, for the workloads that do not depend on flushing.
        self.clusters = [side for side in self.sides if side.name != "kafka-flush" or "kafka" not in args.beside]
        self.latency_records = max(10, int(LATENCY_RECORDS * args.seconds))

    def run(self) -> None:
        with ExitStack() as stack:
            for side in self.clusters:
                stack.enter_context(side.servers)
            self.run_cases()

    def run_cases(self) -> None:
        chosen = set(self.args.cases)
        self.start()
        if chosen - {"start"}:
            for side in self.clusters:
                self.warm_up(side.servers)
        for partitions in self.args.partitions:
            if chosen & {"produce", "consume"}:
                for codec in self.args.codecs:
                    self.throughput(partitions, codec)
            if "steady" in chosen:
                self.steady(partitions)
            if "replay" in chosen:
                self.replay(partitions)
            if "latency" in chosen:
                self.latency(partitions)
        if "memory" in chosen:
            for side in self.clusters:
                self.record("memory", self.args.partitions[-1], 0, side, {"memory_mib": side.servers.mebibytes("VmHWM")})
        # Last, because a restarted JVM is cold.
        if "kill" in chosen:
            for partitions in self.args.partitions:
                self.kill(partitions)

    def record(self, workload: str, partitions: int, number: int, side: Side, figures: Figures) -> None:
        if workload.split()[0] in self.args.cases:
            self.turns.append({"workload": workload, "nodes": self.nodes, "partitions": partitions, "round": number, "side": side.name} | figures)
            shown = " ".join(f"{name}={figures[name]:,.2f}" for name in ("rate", "cpu_us", "p50_ms", "p99_ms", "seconds", "memory_mib") if name in figures)
            print(f"{time.strftime('%X')} {workload}, {self.nodes}x{partitions}, {side.name}: {shown}", file=sys.stderr)

    def settle(self) -> None:
        """A turn must not pay for the last one's unflushed writes, or for a JVM that is still compiling."""
        os.sync()
        for _ in range(20):
            before = sum(side.servers.cpu_seconds() for side in self.clusters)
            time.sleep(0.05)
            if sum(side.servers.cpu_seconds() for side in self.clusters) - before < 0.015:
                return

    def measure(self, workload: str, partitions: int, number: int, side: Side, turn: Callable[[], Figures]) -> None:
        self.settle()
        with ExitStack() as stack:
            if self.args.profile and isinstance(side.servers, Pilgrimage):
                name = f"{side.name}-{workload.replace(' ', '-')}-{self.nodes}x{partitions}.data"
                stack.enter_context(perf(side.servers.processes, "record", "--no-buildid-cache", *shlex.split(self.args.perf_options), "-o", self.args.profile / name))
            self.record(workload, partitions, number, side, turn())

    def start(self) -> None:
        for number, side in alternating(self.clusters, self.args.restarts if "start" in self.args.cases else 1):
            side.servers.reset()
            self.settle()
            began = time.monotonic()
            side.servers.launch()
            with topics([side], 1):
                figures = {"seconds": time.monotonic() - began, "memory_mib": side.servers.mebibytes("VmRSS")}
                self.record("start", self.args.partitions[0], number, side, figures)

    def warm_up(self, servers: Servers) -> None:
        """Repeats every kind of request, with leaders on all nodes. Without Kafka, this still has to warm up the client."""
        seconds = self.args.warmup * ((self.nodes + 1) / 2 if isinstance(servers, Kafka) else 1 / 4)
        deadline = time.monotonic() + seconds
        sides = [side for side in self.sides if side.servers is servers]
        while time.monotonic() < deadline:
            with topics(sides, 2 * self.nodes) as names:
                for topic in names.values():
                    for codec in self.args.codecs:
                        self.client.produce(servers, topic, TRIAL_RECORDS, codec)
                    self.client.consume(servers, topic, TRIAL_RECORDS * len(self.args.codecs))
                    self.client.produce(servers, topic, STEADY_RATE, "none", STEADY_RATE)
                    if "latency" in self.args.cases:
                        self.client.latency(servers, topic, LATENCY_RECORDS)

    def throughput(self, partitions: int, codec: str) -> None:
        """Each turn has a topic of its own, so that the disk and the page cache hold the records of only one."""
        for number, side in alternating(self.sides if "produce" in self.args.cases else self.clusters, self.args.rounds):
            empty = side.servers.disk_bytes()
            with topics([side], partitions, codec) as names:
                topic = names[side.name]
                trial = self.client.produce(side.servers, topic, TRIAL_RECORDS, codec)
                stored = [trial]
                self.measure(f"produce {codec}", partitions, number, side, partial(self.produce, side, topic, codec, stored, empty))
                if "consume" in self.args.cases and side in self.clusters:
                    records = int(sum(it["records"] for it in stored))
                    self.measure(f"consume {codec}", partitions, number, side, partial(self.consume, side, topic, records))

    def produce(self, side: Side, topic: str, codec: str, stored: list[Figures], empty_bytes: int) -> Figures:
        """The tool takes a count, not a time, so it runs until the turn is long enough. Its runs are added to `stored`."""
        runs: list[Figures] = []
        while (left := self.args.seconds - seconds(runs)) > 0:
            runs.append(self.client.produce(side.servers, topic, int(stored[-1]["rate"] * max(left, 1)), codec))
            stored.append(runs[-1])
        disk = (side.servers.disk_bytes() - empty_bytes) / sum(it["records"] for it in stored)
        return combined(runs) | {"disk_bytes": disk}

    def consume(self, side: Side, topic: str, records: int) -> Figures:
        runs: list[Figures] = []
        while seconds(runs) < self.args.seconds:
            runs.append(self.client.consume(side.servers, topic, records))
        return combined(runs)

    def at_fixed_rate(self, side: Side, topic: str) -> Callable[[], Figures]:
        return partial(self.client.produce, side.servers, topic, int(STEADY_RATE * self.args.seconds), "none", STEADY_RATE)

    def steady(self, partitions: int) -> None:
        with topics(self.sides, partitions) as topic:
            for number, side in alternating(self.sides, self.args.rounds):
                self.measure("steady", partitions, number, side, self.at_fixed_rate(side, topic[side.name]))

    def replay(self, partitions: int) -> None:
        with topics(self.sides, partitions) as topic, topics(self.sides, partitions) as backlog:
            for side in self.sides:
                self.client.produce(side.servers, backlog[side.name], REPLAY_RECORDS, "lz4")
            for number, side in alternating(self.sides, self.args.rounds):
                self.settle()
                with replaying(side.servers, backlog[side.name]):
                    self.measure("replay", partitions, number, side, self.at_fixed_rate(side, topic[side.name]))

    def latency(self, partitions: int) -> None:
        with topics(self.sides, partitions) as topic:
            for side in self.sides:
                with self.writer(side.servers, topic[side.name], partitions):
                    self.client.latency(side.servers, topic[side.name], LATENCY_RECORDS)
            for number, side in alternating(self.sides, self.args.rounds):
                self.measure("latency", partitions, number, side, partial(self.client.latency, side.servers, topic[side.name], self.latency_records))

    @contextmanager
    def writer(self, servers: Servers, topic: str, partitions: int) -> Iterator[Callable[[], str]]:
        """Writes a record to every partition, and yields a function that does so again with the same producer."""
        command = f"write {topic} {partitions}"
        self.client.call(f"connect {servers.bootstrap}")
        self.client.call(command)
        yield lambda: self.client.call(command)
        self.client.call("disconnect")

    def kill(self, partitions: int) -> None:
        for number, side in alternating(self.clusters, self.args.restarts):
            with topics([side], partitions) as topic, self.writer(side.servers, topic[side.name], partitions) as write:
                self.settle()
                victim = side.servers.leader(topic[side.name])
                began = time.monotonic()
                victim.stop()
                if self.nodes == 1:
                    victim.launch()
                write()
                self.record("kill", partitions, number, side, {"seconds": time.monotonic() - began})
                if self.nodes > 1:
                    victim.launch()
                side.servers.wait_for_brokers()
                side.servers.wait_until_in_sync(topic[side.name])
