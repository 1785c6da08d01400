"""The node's HTTP API, and confluent-kafka's clients with default settings. See `run`."""

import base64
import os
import secrets
import sys
import time
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

import requests
from confluent_kafka import (
    Consumer,
    KafkaError,
    KafkaException,
    Message,
    Producer,
    TopicPartition,
)

Settings = dict[str, Any]

URL = sys.argv[1].rstrip("/")
CA_FILE = os.environ.get("CA_FILE")
LOGIN = ("admin", os.environ["ADMIN_PASSWORD"]) if "ADMIN_PASSWORD" in os.environ else None
# In seconds. Generous, since machines are shared.
TIMEOUT = 60


class Record(NamedTuple):
    """What both protocols must agree on."""

    key: bytes | None
    value: bytes | None
    headers: tuple[tuple[str, bytes | None], ...] = ()
    timestamp: int = 0


def request(method: str, path: str, url: str = URL, **arguments: Any) -> requests.Response:
    return requests.request(method, url + path, auth=LOGIN, verify=CA_FILE or True, timeout=TIMEOUT, **arguments)


def http(method: str, path: str, **arguments: Any) -> Any:
    response = request(method, path, **arguments)
    assert response.ok, f"{method} {path}: {response.text}"
    return response.json() if response.content else None


def wait_for[T](what: str, look: Callable[[], T]) -> T:
    """Polls until `look` returns something true."""
    deadline = time.monotonic() + TIMEOUT
    while not (found := look()):
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.02)
    return found


def equal(found: object, expected: object) -> None:
    assert found == expected, f"\n   found {found!r:.2000}\nexpected {expected!r:.2000}"


def nodes() -> list[Any]:
    return http("GET", "/v1/cluster")["nodes"]


wait_for("a Kafka address for every node", lambda: all(node.get("kafka_address") for node in nodes()))
BOOTSTRAP = ",".join(node["kafka_address"] for node in nodes())


def metric(name: str) -> float:
    """The sum over all nodes and labels."""
    lines = (line for node in nodes() for line in request("GET", "/metrics", node["url"]).text.splitlines())
    return sum(float(line.split()[-1]) for line in lines if line.startswith((name + " ", name + "{")))


def unique(prefix: str) -> str:
    return f"{prefix}-{secrets.token_hex(4)}"


def new_topic(prefix: str, partitions: int = 1, **settings: Any) -> str:
    topic = unique(prefix)
    http("PUT", f"/v1/topics/{topic}", json={"partitions": partitions} | settings)
    return topic


def page(topic: str, query: str = "", url: str = URL) -> list[Any]:
    """All records of a topic, as HTTP returns them."""
    records, position = [], "earliest"
    while True:
        found = http("GET", f"/v1/topics/{topic}/records?limit=10000&{query}", url=url, params={"from": position})
        if not found["records"]:
            return records
        records += found["records"]
        position = found["next"]


def stored(topic: str) -> list[bytes | None]:
    """The values of a topic without JSON values, read over HTTP."""
    return [field(record, "value") for record in page(topic)]


def field(record: Any, name: str) -> bytes | None:
    if f"{name}_base64" in record:
        return base64.b64decode(record[f"{name}_base64"])
    return None if record.get(name) is None else record[name].encode()


def client(settings: Settings | None = None) -> Settings:
    return {"bootstrap.servers": BOOTSTRAP} | (settings or {})


def send(producer: Producer, topic: str, records: Iterable[Record], **arguments: Any) -> list[Message]:
    """Returns the delivery reports, failed ones included."""
    reports: list[Message] = []
    for key, value, headers, timestamp in records:
        producer.produce(
            topic, value, key, headers=list(headers), timestamp=timestamp, on_delivery=lambda _, report: reports.append(report), **arguments
        )
    equal(producer.flush(TIMEOUT), 0)
    return reports


def produce(topic: str, records: Iterable[Record], settings: Settings | None = None, **arguments: Any) -> list[Message]:
    reports = send(Producer(client(settings)), topic, records, **arguments)
    equal([report.error() for report in reports if report.error()], [])
    return reports


def values(contents: Iterable[bytes]) -> list[Record]:
    return [Record(None, value) for value in contents]


def numbered(count: int, start: int = 0) -> list[bytes]:
    return [f"record {number}".encode() for number in range(start, start + count)]


def new_consumer(group: str, settings: Settings | None = None) -> Consumer:
    return Consumer(client({"group.id": group, "auto.offset.reset": "earliest"} | (settings or {})))


def take(consumer: Consumer, count: int) -> list[Message]:
    messages: list[Message] = []

    def has_all() -> bool:
        messages.extend(consumer.consume(count - len(messages), 0.1))
        equal([message.error() for message in messages if message.error()], [])
        return len(messages) == count

    wait_for(f"{count} records", has_all)
    return messages


def fetch(topic: str, count: int, settings: Settings | None = None) -> list[Message]:
    """The first records of partition 0."""
    consumer = new_consumer(unique("reader"), settings)
    consumer.assign([TopicPartition(topic, 0, 0)])
    messages = take(consumer, count)
    consumer.close()
    return messages


def refusal(call: Callable[..., object], *arguments: object) -> KafkaError:
    try:
        result = call(*arguments)
    except KafkaException as error:
        return error.args[0]
    raise AssertionError(f"{call} returned {result}")


def main(*cases: Callable[[], None]) -> None:
    """Runs the cases that the command line names, or all."""
    by_name = {case.__name__: case for case in cases}
    for name in sys.argv[2:] or by_name:
        began = time.monotonic()
        by_name[name]()
        print(f"{name}: passed in {time.monotonic() - began:.1f} s", file=sys.stderr)
