"""Kafka's performance tools in one long-lived JVM (tests/kafka/apache/Benchmark.java), and the records that they send."""

import functools
import json
import random
import re
import subprocess
import threading
import uuid
from contextlib import ExitStack
from pathlib import Path

from harness import TIMEOUT_SECONDS, Figures, percentile, scratch

from .servers import CLIENT_HEAP, Servers, shipped_java

# With the last, the topic's `compression.type` names the producer's codec too.
CODECS = ["none", "lz4", "zstd", "zstd-topic"]
# What an operator sets for throughput. The turns at a fixed rate keep the client's defaults.
BATCHING = "batch.size=131072 linger.ms=10"


@functools.cache
def events() -> str:
    """Lines of a shop's JSON events, of about 500 B. Names and pages repeat, and ids do not."""
    rng = random.Random(1)
    pages = [f"/shop/{rng.choice(['garden', 'kitchen', 'tools'])}/item-{number}" for number in range(200)]
    agents = [f"Mozilla/5.0 (X11; Linux x86_64) Browser/{version}.0" for version in range(120, 130)]

    def item() -> dict[str, object]:
        return {"sku": f"SKU-{rng.randrange(500)}", "quantity": rng.randrange(1, 4), "price_cents": rng.randrange(100) * 100 + 99, "currency": "EUR"}

    def event(number: int) -> dict[str, object]:
        return {
            "event_id": rng.randbytes(16).hex(),
            "type": rng.choice(["page_viewed", "item_added", "checkout_started"]),
            "timestamp": 1_798_000_000_000 + number * 7,
            "user": {"id": rng.randrange(10**6), "country": rng.choice(["DE", "US", "JP", "BR"]), "logged_in": rng.random() < 0.6},
            "context": {"page": rng.choice(pages), "referrer": rng.choice(pages), "user_agent": rng.choice(agents), "locale": "en-US", "app_version": "4.12.0"},
            "items": [item(), item()],
        }

    return "\n".join(json.dumps(event(number)) for number in range(50_000))


def loopback_bytes() -> int:
    return int(Path("/sys/class/net/lo/statistics/tx_bytes").read_text())


class Client(ExitStack):
    def __init__(self) -> None:
        super().__init__()
        command, directory = shipped_java(CLIENT_HEAP, "warn", "Benchmark"), self.enter_context(scratch())
        (directory / "events").write_text(events())
        (directory / "latency.properties").write_text("interceptor.classes=Benchmark$Stopwatch\n")
        self.log = directory / "log"
        with open(self.log, "w") as log:
            self.process = self.enter_context(subprocess.Popen(command, cwd=directory, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True))
        self.callback(self.process.kill)

    def call(self, command: str) -> str:
        watchdog, output = threading.Timer(TIMEOUT_SECONDS, self.process.kill), ""
        watchdog.start()
        try:
            print(command, file=self.process.stdin, flush=True)
            for line in self.process.stdout:
                if line == "done\n":
                    return output
                output += line
        finally:
            watchdog.cancel()
        raise SystemExit(f"the client failed or timed out: {command}\n{output[-2000:]}{self.log.read_text()[-4000:]}")

    def tool(self, name: str, servers: Servers, topic: str, records: int, options: str) -> tuple[str, Figures]:
        cpu, sent = servers.cpu_seconds(), loopback_bytes()
        output = self.call(f"{name} --bootstrap-server {servers.bootstrap} --topic {topic} --num-records {records} {options}")
        return output, {"records": records, "cpu_us": 1e6 * (servers.cpu_seconds() - cpu) / records, "wire_bytes": (loopback_bytes() - sent) / records}

    def produce(self, servers: Servers, topic: str, records: int, codec: str, rate: int | None = None) -> Figures:
        """Sends as fast as possible, or `rate` records a second. The latencies leave out the first tenth, which waits for connections."""
        options = f"--payload-file events --throughput {rate or -1} --warmup-records {records // 10} --print-metrics"
        options += f" --command-property acks=all compression.type={codec.removesuffix('-topic')} {'' if rate else BATCHING}"
        output, figures = self.tool("produce", servers, topic, records, options.strip())
        metrics = dict(re.findall(r"(?m)^producer-metrics:([\w-]+):.*: (\S+)$", output))
        total = re.search(rf"(?m)^{records} records sent, ([\d.]+) records/sec.* 99th", output)
        if not total or float(metrics["record-error-total"]):
            raise SystemExit(f"{servers.name} did not acknowledge all records:\n{self.log.read_text()[-4000:]}")
        p50, p99 = map(float, re.findall(r"(\d+) ms 50th, \d+ ms 95th, (\d+) ms 99th", output)[-1])
        details = ("compression-rate-avg", "batch-size-avg", "request-size-avg", "request-latency-avg", "record-retry-total")
        return figures | {"rate": float(total[1]), "p50_ms": p50, "p99_ms": p99} | {name: float(metrics[name]) for name in details}

    def consume(self, servers: Servers, topic: str, records: int) -> Figures:
        output, figures = self.tool("consume", servers, topic, records, f"--group {uuid.uuid4()} --timeout {TIMEOUT_SECONDS * 500}")
        header, *_, values = output.splitlines()
        report = dict(zip(header.split(", "), values.split(", "), strict=True))
        if (received := int(report["data.consumed.in.nMsg"])) != records:
            raise SystemExit(f"{servers.name} returned {received} of {records} records")
        return figures | {"rate": float(report["fetch.nMsg.sec"]), "join_ms": float(report["rebalance.time.ms"])}

    def latency(self, servers: Servers, topic: str, records: int) -> Figures:
        output, figures = self.tool("latency", servers, topic, records, "--producer-acks all --record-size 1024 --command-config latency.properties")
        nanoseconds = json.loads(output.splitlines()[-1])
        if len(nanoseconds) != records:
            raise SystemExit(f"{servers.name} returned {len(nanoseconds)} of {records} records")
        # The first records wait for connections.
        return figures | {f"p{percent}_ms": percentile(nanoseconds[records // 10 :], percent) / 1e6 for percent in (50, 99)}
