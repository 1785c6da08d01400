"""Compares Pilgrimage with Apache Kafka, with Kafka's performance tools as the clients. src/docs/verification.md has the method.

usage: PILGRIMAGE_BIN=PILGRIMAGE python3 -B benches/apache_kafka --output DIR [OPTIONS]

It needs Linux, a JDK, Maven, kcat and 10 GB of disk space, and starts all servers on loopback.
"""

import argparse
import contextlib
import json
import os
import shutil
import signal
import sys
import tempfile
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[2] / "tests/kafka/suites"))
if "PILGRIMAGE_BIN" not in os.environ:
    sys.exit(__doc__)

from chart import chart
from client import CODECS, Client
from harness import BINARY, build, cleanup, run
from report import rows, table
from wire import schemas
from workloads import Comparison


def arguments() -> argparse.Namespace:
    def path(text: str) -> Path:
        return Path(text).resolve()

    parser = argparse.ArgumentParser(description="Compares the binary in PILGRIMAGE_BIN with Apache Kafka.")
    parser.add_argument("--output", type=path, required=True, metavar="DIR", help="for results.json, table.md, chart.svg and the logs")
    parser.add_argument("--nodes", type=int, nargs="+", choices=[1, 3], default=[1, 3])
    parser.add_argument("--partitions", type=int, nargs="+", default=[12])
    parser.add_argument("--codecs", nargs="+", choices=CODECS, default=CODECS)
    parser.add_argument("--fetch-as-stored", action="store_true", help="start the nodes with --kafka-fetch-as-stored")
    filters = {"workloads": ["start", "produce", "consume", "steady", "replay", "latency", "memory", "kill"], "sides": ["pilgrimage", "kafka", "kafka-flush"]}
    for name, choices in filters.items():
        parser.add_argument(f"--{name}", nargs="+", choices=choices, default=choices)
    parser.add_argument("--baseline", type=path, metavar="BINARY", help="another build of Pilgrimage, as a further side")
    parser.add_argument("--rounds", type=int, default=3, help="of the workloads whose turns last --seconds")
    parser.add_argument("--restarts", type=int, default=2, help="the rounds of start and kill")
    parser.add_argument("--seconds", type=float, default=20, help="the length of a turn")
    parser.add_argument("--warmup", type=float, default=30, help="seconds for one Kafka broker; three get twice as long, and Pilgrimage a quarter")
    parser.add_argument("--storage", type=path, metavar="DIR", help="a directory on the disk to measure")
    parser.add_argument("--profile", type=path, metavar="DIR", help="run perf record on Pilgrimage during its turns, which slows them down")
    parser.add_argument("--perf-options", default="-e cpu-clock -F 2000", help="for perf record (default: %(default)s)")
    parser.add_argument("--redraw", action="store_true", help="measure nothing, and make the table and the chart from results.json")
    args = parser.parse_args()
    if min(args.rounds, args.restarts, args.seconds, *args.partitions) <= 0:
        parser.error("--rounds, --restarts, --seconds and --partitions must be positive")
    if "pilgrimage" not in args.sides:
        parser.error("--sides must include pilgrimage")
    if args.profile and not shutil.which("perf"):
        parser.error("--profile needs perf")
    if "replay" in args.workloads and not args.redraw and not shutil.which("kcat"):
        parser.error("the workload replay needs kcat")
    return args


def measure(args: argparse.Namespace) -> None:
    for directory in filter(None, (args.output, args.profile)):
        directory.mkdir(parents=True, exist_ok=True)
    (jar,) = Path(build("apache").split(":")[1]).parent.glob("kafka_2.*.jar")
    # Loaded now, so that the first start does not include it.
    schemas()
    versions = {"pilgrimage": run([BINARY, "--version"]).strip(), "kafka": jar.stem.split("-")[1], "java": run(["java", "--version"]).splitlines()[0]}
    turns: list[dict[str, Any]] = []
    results = {"versions": versions, "cores": len(os.sched_getaffinity(0)), "options": vars(args), "turns": turns}
    with tempfile.TemporaryDirectory(dir=args.storage) as root, contextlib.chdir(root), cleanup:
        try:
            client = Client()
            # The client outlives the clusters, so that it stays warm.
            with cleanup.pop_all():
                for nodes in args.nodes:
                    with cleanup:
                        Comparison(args, nodes, client, turns).run()
        finally:
            (args.output / "results.json").write_text(json.dumps(results, indent=1, default=str))
            for log in Path().glob("*.log"):
                shutil.copy(log, args.output)


def main() -> None:
    args = arguments()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    if not args.redraw:
        measure(args)
    results = json.loads((args.output / "results.json").read_text())
    summary = rows(results["turns"])
    print(table(summary), end="")
    (args.output / "table.md").write_text(table(summary))
    (args.output / "chart.svg").write_text(chart(summary, f"Pilgrimage beside Apache Kafka {results['versions']['kafka']}, on {results['cores']} cores"))


if __name__ == "__main__":
    main()
