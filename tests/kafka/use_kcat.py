"""Uses kcat, whose librdkafka is older than that of confluent-kafka."""

import json
import os
import subprocess

from common import (
    BOOTSTRAP,
    TIMEOUT,
    equal,
    http,
    main,
    new_topic,
    page,
    unique,
    wait_for,
)


def kcat(*arguments: str, stdin: str = "") -> list[str]:
    # The empty configuration file takes the place of the user's own.
    command = ["kcat", "-F", os.devnull, "-b", BOOTSTRAP, "-q", *arguments]
    return subprocess.run(command, input=stdin, stdout=subprocess.PIPE, text=True, timeout=TIMEOUT, check=True).stdout.splitlines()


def lists_produces_and_consumes() -> None:
    topic, group = new_topic("kcat"), unique("kcat")
    metadata = json.loads("".join(kcat("-L", "-J")))
    equal(sorted(broker["name"] for broker in metadata["brokers"]), sorted(BOOTSTRAP.split(",")))
    assert topic in [listed["topic"] for listed in metadata["topics"]]
    equal(kcat("-C", "-t", topic, "-e"), [])

    kcat("-P", "-t", topic, "-K", "=", "-H", "source=kcat", stdin="tea=3\nmilk=1\n")
    found = [(record["key"], record["value"], record["headers"]) for record in page(topic)]
    equal(found, [("tea", "3", [["source", "kcat"]]), ("milk", "1", [["source", "kcat"]])])
    equal(kcat("-C", "-t", topic, "-e", "-f", r"%o %k %s %h\n"), ["0 tea 3 source=kcat", "1 milk 1 source=kcat"])
    equal(kcat("-C", "-t", topic, "-e", "-o", "-1"), ["1"])
    equal(kcat("-G", group, "-X", "auto.offset.reset=earliest", "-e", topic), ["3", "1"])
    equal(http("GET", f"/v1/groups/{group}/lag")["lag"], 0)


def reaches_the_end_across_compaction_gaps() -> None:
    topic = new_topic("prices", cleanup="compact", tombstone_retention_ms=0)
    # Compaction leaves gaps at the start, in the middle and at the end. `-Z` sends empty values as tombstones.
    for lines in ("tea=1\ntea=2\n", "milk=1\n", "milk=2\nsalt=1\n", "salt=\n"):
        kcat("-P", "-t", topic, "-K", "=", "-Z", stdin=lines)

    def is_compacted() -> bool:
        http("POST", f"/v1/topics/{topic}/compact")
        return [record["offset"] for record in page(topic)] == [1, 3]

    wait_for("compaction", is_compacted)
    for start, expected in (("beginning", ["1 tea 2", "3 milk 2"]), ("2", ["3 milk 2"]), ("4", [])):
        equal(kcat("-C", "-t", topic, "-e", "-o", start, "-f", r"%o %k %s\n"), expected)


main(lists_produces_and_consumes, reaches_the_end_across_compaction_gaps)
