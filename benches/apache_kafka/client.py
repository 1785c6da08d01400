"""Kafka's performance tools in one long-lived JVM (tests/kafka/apache/Benchmark.java), and the records that they send."""

import json
import random
import re
import statistics
import subprocess
import threading
import uuid
from pathlib import Path
from typing import NamedTuple

from harness import ENVIRONMENT, TIMEOUT, cleanup, equal, properties
from servers import CLIENT_HEAP, Servers, shipped_java

Figures = dict[str, float]


class Payload(NamedTuple):
    size: int
    codec: str


PAYLOADS = {"100B": Payload(100, "none"), "100B-lz4": Payload(100, "lz4"), "1KiB": Payload(1024, "none"), "1KiB-lz4": Payload(1024, "lz4")}


def events(size: int) -> str:
    """Lines of JSON events, cut to `size`. Names repeat and ids do not. There are enough lines that few repeat within a batch."""
    rng = random.Random(size)

    def event() -> str:
        fields = {"id": rng.randbytes(8).hex(), "time": 1_700_000_000_000 + rng.randrange(10**6), "user": rng.randrange(10**6)}
        fields |= {"action": rng.choice(["view", "search", "add_to_cart", "checkout"]), "path": f"/products/{rng.randrange(10**4)}"}
        return json.dumps(fields, separators=(",", ":"))

    return "\n".join(",".join(event() for _ in range(size // 80 + 1))[:size] for _ in range(2**20 // size))


class Client:
    def __init__(self) -> None:
        for size in {it.size for it in PAYLOADS.values()}:
            Path(f"payload-{size}").write_text(events(size))
        command = shipped_java(CLIENT_HEAP, "warn", "Benchmark")
        with open("client.log", "a") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True, env=ENVIRONMENT)
        cleanup.enter_context(self.process)
        cleanup.callback(self.process.kill)

    def call(self, command: str) -> str:
        watchdog, output = threading.Timer(TIMEOUT, self.process.kill), ""
        watchdog.start()
        try:
            print(command, file=self.process.stdin, flush=True)
            for line in self.process.stdout:
                if line == "done\n":
                    return output
                output += line
        finally:
            watchdog.cancel()
        raise SystemExit(f"the client failed or timed out: {command}\n{output[-2000:]}{Path('client.log').read_text()[-4000:]}")

    def tool(self, name: str, servers: Servers, topic: str, records: int, options: str) -> tuple[str, Figures]:
        before = servers.cpu_seconds()
        output = self.call(f"{name} --bootstrap-server {servers.bootstrap} --topic {topic} --num-records {records} {options}")
        return output, {"records": records, "cpu_us": 1e6 * (servers.cpu_seconds() - before) / records, "memory_mib": servers.mebibytes_per_node()}

    def produce(self, servers: Servers, topic: str, records: int, payload: Payload) -> Figures:
        options = f"--payload-file payload-{payload.size} --throughput -1 --print-metrics --command-property acks=all compression.type={payload.codec}"
        output, figures = self.tool("produce", servers, topic, records, options)
        metrics = dict(re.findall(r"(?m)^producer-metrics:([\w-]+):.*: (\S+)$", output))
        total = re.search(rf"(?m)^{records} records sent, ([\d.]+) records/sec.* 99th", output)
        if not total or float(metrics["record-error-total"]):
            raise SystemExit(f"{servers.name} did not acknowledge all records:\n{Path('client.log').read_text()[-4000:]}")
        details = ("compression-rate-avg", "batch-size-avg", "request-size-avg", "request-latency-avg", "record-retry-total")
        return figures | {"rate": float(total[1])} | {name: float(metrics[name]) for name in details}

    def consume(self, servers: Servers, topic: str, records: int) -> Figures:
        output, figures = self.tool("consume", servers, topic, records, f"--group {uuid.uuid4()} --timeout {TIMEOUT * 500}")
        header, *_, values = output.splitlines()
        report = dict(zip(header.split(", "), values.split(", "), strict=True))
        equal(int(report["data.consumed.in.nMsg"]), records)
        return figures | {"rate": float(report["fetch.nMsg.sec"]), "join_ms": float(report["rebalance.time.ms"])}

    def latency(self, servers: Servers, topic: str, records: int) -> Figures:
        config = properties("latency", {"interceptor.classes": "Benchmark$Stopwatch"})
        output, figures = self.tool("latency", servers, topic, records, f"--producer-acks all --record-size 1024 --command-config {config}")
        nanoseconds = json.loads(output.splitlines()[-1])
        equal(len(nanoseconds), records)
        # The first records wait for connections.
        percentiles = statistics.quantiles(nanoseconds[records // 10 :], n=100, method="inclusive")
        return figures | {"p50_ms": percentiles[49] / 1e6, "p99_ms": percentiles[98] / 1e6}
