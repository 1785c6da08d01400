"""Compares Pilgrimage with Apache Kafka, with Kafka's performance tools as the clients. src/docs/internals/verification.md has the method.

A second build is the side "baseline".
"""

import argparse
import json
import os
import sys
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from apache_kafka.chart import chart
from apache_kafka.client import CODECS, Client
from apache_kafka.report import rows, table
from apache_kafka.servers import class_path, wire
from apache_kafka.workloads import PEERS, Comparison
from harness import Parser, positive, program, run


def arguments() -> argparse.Namespace:
    parser = Parser(__doc__, seconds=20, cases=["start", "produce", "consume", "steady", "replay", "latency", "memory", "kill"], peers=PEERS)
    parser.add_argument("--output", type=Path, required=True, metavar="DIR", help="for results.json, table.md and chart.svg")
    parser.add_argument("--nodes", type=positive, nargs="+", choices=[1, 3], default=[1, 3])
    parser.add_argument("--partitions", type=positive, nargs="+", default=[12])
    parser.add_argument("--codecs", nargs="+", choices=CODECS, default=CODECS)
    parser.add_argument("--durability", choices=["fsync", "replicated"], default="fsync", help="of Pilgrimage's topics; replicated does not flush, like Kafka")
    parser.add_argument("--fetch-as-stored", action="store_true", help="start the nodes with --kafka-fetch-as-stored")
    parser.add_argument("--restarts", type=positive, default=2, help="the rounds of start and kill")
    parser.add_argument("--warmup", type=float, default=30, help="seconds for one Kafka broker; three get twice as long, and Pilgrimage a quarter")
    parser.add_argument("--profile", type=Path, metavar="DIR", help="run perf record on Pilgrimage during its turns, which slows them down")
    parser.add_argument("--perf-options", default="-e cpu-clock -F 2000", help="for perf record (default: %(default)s)")
    parser.add_argument("--redraw", action="store_true", help="measure nothing, and make the table and the chart from results.json")
    args = parser.begin()
    if len(args.builds) > 2:
        parser.error("this benchmark takes one build or two")
    if "replay" in args.cases and not args.redraw:
        program("kcat")
    return args


def measure(args: argparse.Namespace) -> None:
    for directory in filter(None, (args.output, args.profile)):
        directory.mkdir(parents=True, exist_ok=True)
    (jar,) = Path(class_path().split(":")[1]).parent.glob("kafka_2.*.jar")
    # Loaded now, so that the first start does not include it.
    wire().schemas()
    versions = {"pilgrimage": run(args.builds[0], "--version").strip(), "kafka": jar.stem.split("-")[1], "java": run("java", "--version").splitlines()[0]}
    turns: list[dict[str, Any]] = []
    results = {"versions": versions, "cores": len(os.sched_getaffinity(0)), "options": vars(args), "turns": turns}
    try:
        # The client outlives the clusters, so that it stays warm.
        with Client() as client:
            for nodes in args.nodes:
                Comparison(args, nodes, client, turns).run()
    finally:
        (args.output / "results.json").write_text(json.dumps(results, indent=1, default=str))


def main() -> None:
    args = arguments()
    if not args.redraw:
        measure(args)
    results = json.loads((args.output / "results.json").read_text())
    summary = rows(results["turns"])
    print(table(summary), end="")
    (args.output / "table.md").write_text(table(summary))
    (args.output / "chart.svg").write_text(chart(summary, f"Pilgrimage beside Apache Kafka {results['versions']['kafka']}, on {results['cores']} cores"))


if __name__ == "__main__":
    main()
