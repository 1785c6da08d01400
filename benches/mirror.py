#!/usr/bin/env -S python3 -B
"""Copies one backlog from Apache Kafka to an empty node, with `pilgrimage mirror run --until-caught-up` and with MirrorMaker 2.

The backlog has JSON events of 500 B, which Kafka's performance tool has written. A turn lasts from the launch of the program until the node
has every record. The second rate counts MirrorMaker only from its first record's arrival, and still includes our command's start and
its creation of the topic. Memory is the program's highest resident set. The goals are twice MirrorMaker's rate, and under 200 MiB.

MirrorMaker has the manual's settings and the heap of its start script. It is tuned for a backlog: it has a task for each core, large polls and
batches and the backlog's codec, and it writes no heartbeats and few offset syncs. It writes to the first build.
"""

import os
import re
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

from apache_kafka.client import BATCHING, Client
from apache_kafka.servers import Kafka, Pilgrimage, shipped_java
from harness import (
    ENVIRONMENT,
    REPOSITORY,
    Figures,
    Parser,
    Refused,
    Server,
    compare,
    each_build,
    positive,
    scratch,
    wait_for,
)

TOPIC = "backlog"
# From connect-mirror-maker.sh.
MIRROR_MAKER_HEAP = ["-Xms256M", "-Xmx2G"]
POLL_SECONDS = 0.2


class MirrorMaker(Server):
    def __init__(self, old: str, new: str, codec: str) -> None:
        (recipe,) = re.findall(r"(?s)```properties\n(clusters=.*?)```", (REPOSITORY / "src/docs/kafka.md").read_text())
        # A later line replaces an earlier one.
        tuning = [f"topics={TOPIC}", f"tasks.max={len(os.sched_getaffinity(0))}", "old.consumer.max.poll.records=5000", "offset.lag.max=100000"]
        tuning += [f"new.producer.{it}" for it in (*BATCHING.split(), f"compression.type={codec}", f"buffer.memory={256 << 20}")]
        tuning += [f"{it}.enabled=false" for it in ("emit.heartbeats", "old->new.sync.group.offsets")]
        settings = recipe.replace("kafka:9092", old).replace("pilgrimage:9092", new) + "\n".join(tuning)
        command = shipped_java(MIRROR_MAKER_HEAP, "warn", "org.apache.kafka.connect.mirror.MirrorMaker", "mirror.properties", "--clusters", "new")
        super().__init__(0, *command, files={"mirror.properties": settings})

    def is_ready(self, _log: str) -> bool:
        return True


@contextmanager
def empty_node(build: str) -> Iterator[Pilgrimage]:
    with Pilgrimage(1, build) as target:
        target.launch()
        os.sync()
        yield target


def arrived(target: Pilgrimage) -> int:
    try:
        return sum(it.get("high_watermark") or 0 for it in target.processes[0].call("GET", f"/v1/topics/{TOPIC}/partitions")["partitions"])
    except Refused:
        return 0


def figures(records: int, seconds: float, rate_once_started: float, mebibytes: float) -> Figures:
    return {"seconds": seconds, "records/s": records / seconds, "records/s without MirrorMaker's start": rate_once_started, "peak MiB": mebibytes}


def ours(build: str, kafka: Kafka, records: int) -> Figures:
    with empty_node(build) as target, scratch() as directory:
        (directory / "client.properties").write_text(f"bootstrap.servers={kafka.bootstrap}\n")
        command = [build, "--url", target.processes[0].url, "mirror", "run", TOPIC, "--until-caught-up", "--from", "client.properties"]
        began, peak = time.monotonic(), 0.0
        with subprocess.Popen(command, cwd=directory, env=ENVIRONMENT | {"HOME": str(directory)}, stdout=subprocess.DEVNULL) as process:
            def has_ended() -> bool:
                nonlocal peak
                # The figure of wait4 would include this script's memory. A process that has ended has none here.
                with suppress(IndexError):
                    peak = int(Path(f"/proc/{process.pid}/status").read_text().split("VmHWM:")[1].split()[0]) / 1024
                return process.poll() is not None

            try:
                wait_for("the copy", has_ended, 0.01)
            finally:
                process.kill()
        seconds = time.monotonic() - began
        if process.returncode or arrived(target) != records:
            raise SystemExit(f"the command ended with {process.returncode}, and copied {arrived(target)} of {records} records")
        return figures(records, seconds, records / seconds, peak)


def theirs(build: str, kafka: Kafka, records: int, codec: str) -> Figures:
    with empty_node(build) as target:
        began = time.monotonic()
        with MirrorMaker(kafka.bootstrap, target.bootstrap, codec) as process:

            def count() -> int:
                process.log()  # Fails if MirrorMaker has.
                return arrived(target)

            early = wait_for("MirrorMaker's first record", count, POLL_SECONDS)
            started = time.monotonic()
            if early == records:
                raise SystemExit("the backlog is too small to tell MirrorMaker's start from its copying; raise --records")
            wait_for("MirrorMaker's copy", lambda: count() >= records, POLL_SECONDS)
            ended = time.monotonic()
            return figures(records, ended - began, (records - early) / (ended - started), process.mebibytes("VmHWM"))


def main() -> None:
    parser = Parser(__doc__, rounds=2)
    parser.add_argument("--records", type=positive, default=1_000_000, help="default: %(default)s")
    parser.add_argument("--partitions", type=positive, nargs="+", default=[6, 1000], help="default: %(default)s")
    parser.add_argument("--codec", choices=["none", "lz4", "zstd"], default="lz4", help="default: %(default)s")
    args = parser.begin()
    with Kafka(1) as kafka:
        kafka.reset()
        kafka.launch()
        for partitions in args.partitions:
            kafka.create(TOPIC, partitions, {})
            with Client() as client:
                client.produce(kafka, TOPIC, args.records, args.codec)
            sides = each_build(args.builds, ours, kafka, args.records)
            sides["MirrorMaker 2"] = partial(theirs, args.builds[0], kafka, args.records, args.codec)
            compare(f"{partitions:,} partitions", sides, args.rounds)
            kafka.delete(TOPIC)


if __name__ == "__main__":
    main()
