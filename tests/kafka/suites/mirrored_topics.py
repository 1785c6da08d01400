"""A mirror is an ordinary topic for all that reads or stores it, gaps included, and refuses every other write. Needs no Apache Kafka."""

import itertools
import json
import shutil
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from confluent_kafka import KafkaError
from drivers import catches_up, consumer, coordinator, metric, prints
from harness import (
    BINARY,
    PASSWORD,
    Cluster,
    Node,
    Process,
    cleanup,
    equal,
    free_address,
    http,
    main,
    properties,
    run,
    wait_for,
)
from mirrored_logs import (
    KAFKA_BATCHES,
    LATE_START,
    LONG_GAP,
    ORIGIN,
    OUR_BATCHES,
    Mirror,
    Record,
    Response,
    from_json,
    kafka_batch,
    request,
    stream,
)
from wire import CONTROL, TRANSACTIONAL, Connection, batch

REFUSAL = "is a mirror of a Kafka topic, and takes no other writes until `pilgrimage mirror move`"
SCRUBBING = ("--scrub-interval-ms=1s", "--scrub-bytes-per-second=1GB")


def by_partition(records: Any) -> list[Record]:
    """Keeps the order within each partition."""
    return sorted(records, key=lambda it: it.partition)


def refused(response: Response, status: int, words: str, *context: str) -> None:
    """The error must be final, and say that nothing was stored."""
    assert response.status == status and words in response.json()["detail"], (*context, response)
    equal((response.json()["retryable"], response.json()["outcome"]), (False, "refused"))


def verify(*nodes: Node) -> None:
    for node in nodes:
        node.stop()
    run([BINARY, "log", "verify", *(it.name for it in nodes)])


def http_readers() -> None:
    node = Node()
    mirror = Mirror(node).fill()
    mirror.check()
    equal(by_partition(map(from_json, node.records("orders"))), mirror.records)
    printed = node.cli("consume", "--topic", "orders", "--from", "earliest", "--format", "ndjson")
    equal(by_partition(from_json(json.loads(it)) for it in printed.splitlines()), mirror.records)

    for partition, written in enumerate(mirror.written):
        path, end = f"{mirror.path}/partitions/{partition}/records", mirror.ends[partition]
        # A limit of one byte gives each page only one batch.
        equal(mirror.read_pages(node, partition, "max_bytes=1"), (written, end))
        lines = request(node, "GET", f"{path}?from=earliest&limit=1000", headers={"accept": "application/x-ndjson"}).body.splitlines()
        equal([from_json(json.loads(it)) for it in lines], written)
        offsets = {it.offset for it in written}
        in_gaps = {near for it in [*offsets, mirror.starts[partition] + 1, end] for near in (it - 1, it + 1) if mirror.starts[partition] <= near < end} - offsets
        for offset in in_gaps:
            equal((offset, request(node, "GET", f"{path}/{offset}").status), (offset, 404))
            equal(list(map(from_json, node.get(f"{path}?from={offset}&limit=1")["records"])), [it for it in written if it.offset > offset][:1])
        for record in written:
            equal(node.get(f"{path}/{record.offset}"), record.value)
            equal(list(map(from_json, node.get(f"{path}?from=timestamp:{record.timestamp - 1}&limit=1")["records"])), [record])
        equal(node.get(f"{path}?from=timestamp:{mirror.records[-1].timestamp + 1}")["records"], [])
    equal(request(node, "GET", f"{mirror.path}/partitions/1/records?from=0").json()["start_offset"], LATE_START)
    for key in {it.key for it in mirror.records}:
        expected = [it for it in mirror.records if it.key == key]
        equal(list(map(from_json, node.get(f"{mirror.path}/records?from=earliest&key={key}")["records"])), expected)
        equal(sorted(it["record"]["offset"] for it in node.get(f"{mirror.path}/trace?key={key}&limit=100")["records"]), [it.offset for it in expected])

    with stream(node, "GET", f"{mirror.path}/records?from=earliest", headers={"accept": "text/event-stream"}) as response:
        events = (from_json(json.loads(line[5:])) for line in response if line.startswith(b"data:"))
        equal(by_partition(itertools.islice(events, len(mirror.records))), mirror.records)
        # This reader starts in the gap at the end, and another gap must not end its wait.
        path = f"{mirror.path}/partitions/0/records?from={mirror.written[0][-1].offset + 1}&wait=30s"
        with ThreadPoolExecutor(1) as pool:
            waiting = pool.submit(node.get, path)
            mirror.append(0, 9)
            mirror.append(0, 2, ("x", 0), 2)
            page = waiting.result()
        page = page if page["records"] else node.get(f"{mirror.path}/partitions/0/records?from={page['next']}")
        equal(list(map(from_json, page["records"])), mirror.written[0][-1:])
        equal(next(events), mirror.written[0][-1])


def groups() -> None:
    node = Node()
    mirror = Mirror(node).fill()
    members = {client: consumer(client, node.address, "orders", {"group.id": client, "auto.commit.interval.ms": 100}) for client in ("java", "confluent-kafka")}
    found, poll = [], {"topics": ["orders"], "start": "earliest", "limit": 50}
    while (page := node.post("/v1/groups/http/poll", poll))["records"]:
        found += map(from_json, page["records"])
        poll |= {"member": page["member"], "generation": page["generation"], "commit": page["next"]}
    equal(by_partition(found), mirror.records)
    equal(node.get("/v1/groups/http")["lag"], 0)
    for client, member in members.items():
        prints(member, (it.value for it in mirror.records))
        equal(sorted(member.finish()), sorted(it.value for it in mirror.records))
        equal((client, node.get(f"/v1/groups/{client}/lag?topics=orders")["lag"]), (client, 0))

    # Kafka's consumers commit the offset after the last record, which is before the gap at the end.
    offsets = [{"partition": index, "offset": written[-1].offset + 1 if written else 0} for index, written in enumerate(mirror.written)]
    node.post(f"{mirror.path}/mirror/groups", {"group": "moved", "offsets": offsets})
    mirror.append(0, LONG_GAP)
    equal(node.get("/v1/groups/moved")["lag"], 0)
    before = mirror.records
    mirror.extend()
    member = consumer("confluent-kafka", node.address, "orders", {"group.id": "moved", "auto.commit.interval.ms": 100})
    catches_up(node, "moved")
    equal(sorted(member.finish()), sorted(it.value for it in mirror.records if it not in before))


def drain(node: Node, queue: str, rejected: Record | None = None) -> list[Record]:
    found = []

    def is_empty() -> bool:
        messages = node.post(f"/v1/queues/{queue}/acquire", {"max": 50})["messages"]
        found.extend(map(from_json, messages))
        accept = [it["token"] for it in messages if from_json(it) != rejected]
        reject = [{"token": it["token"], "reason": "torn"} for it in messages if from_json(it) == rejected]
        if messages:
            node.post(f"/v1/queues/{queue}/acknowledge", {"accept": accept, "reject": reject})
        return node.get(f"/v1/queues/{queue}/backlog")["backlog"] == 0

    wait_for(f"the backlog of {queue} to be 0", is_empty, 0)
    return found


def jobs(node: Node, queue: str) -> list[Any]:
    """A page may be empty, but the number of pages must not depend on the length of a gap."""
    found, token = [], ""
    for _ in range(10):
        page = node.get(f"/v1/queues/{queue}/jobs?state=all&limit=1000{token}")
        found += page["jobs"]
        if not page.get("next_page_token"):
            return found
        token = f"&page_token={page['next_page_token']}"
    raise AssertionError(f"the list of jobs does not end, and is at {token}")


def endpoint(pushed: list[Record]) -> str:
    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            pushed.extend(map(from_json, json.loads(self.rfile.read(int(self.headers["content-length"])))["records"]))
            self.send_response_only(204)
            self.end_headers()

    host, port = free_address().split(":")
    server = cleanup.enter_context(ThreadingHTTPServer((host, int(port)), Handler))
    threading.Thread(target=server.serve_forever).start()
    cleanup.callback(server.shutdown)
    return f"http://{host}:{port}/"


def queues_and_webhooks() -> None:
    node = Node()
    mirror, pushed = Mirror(node).fill(), []
    queues = {"plain": {}, "ordered": {"key_ordered": True}, "fair": {"fair": True}}
    for queue, settings in queues.items():
        http("PUT", f"{node.url}/v1/queues/{queue}", {"topics": ["orders"], "start": "earliest"} | settings)
    http("PUT", f"{node.url}/v1/subscriptions/hook", {"topics": ["orders"], "start": "earliest", "url": endpoint(pushed), "batch": 20})
    rejected, delivered = mirror.written[1][-1], {}
    for queue in queues:
        delivered[queue] = drain(node, queue, rejected)
    # A gap that arrives by itself is no backlog either.
    mirror.extend()
    mirror.append(2, LONG_GAP)
    for queue in queues:
        delivered[queue] += drain(node, queue)
        equal(sorted(delivered[queue]), mirror.records)
        (letter,) = wait_for("the dead letter", lambda queue=queue: node.get(f"/v1/queues/{queue}/dead-letters")["records"])
        equal((letter["key"], letter["value"]), (rejected.key, rejected.value))
        # Gaps count as skipped, as Kafka's markers do.
        equal({name: count for name, count in node.get(f"/v1/queues/{queue}")["exits"].items() if count and name != "skipped"}, {"dead_lettered": 1})
    equal(sorted(delivered["ordered"], key=lambda it: it.key), sorted(mirror.records, key=lambda it: it.key))
    wait_for("the backlog of the subscription to be 0", lambda: node.get("/v1/subscriptions/hook")["backlog"] == 0)
    equal(sorted(pushed), mirror.records)
    equal(sorted(it["input"] for it in jobs(node, "plain")), sorted(it.value for it in mirror.records))
    problems = [(it["name"], problem["state"]) for it in node.get("/v1/consumer-health")["consumers"] for problem in it["problems"]]
    equal([it for it in problems if it[1] != "dead_letters"], [])

    # A redrive appends a copy to the topic.
    letters = {"letters": [{"partition": 0, "offset": 0}]}
    refused(request(node, "POST", "/v1/queues/plain/redrive", {"max": 10}), 409, REFUSAL)
    refused(request(node, "POST", "/v1/queues/fair/dead-letters/redrive", letters), 409, REFUSAL)
    mirror.check()
    node.post(f"{mirror.path}/mirror/move")
    equal(node.post("/v1/queues/plain/redrive", {"max": 10})["redriven"], 1)
    equal(node.post("/v1/queues/fair/dead-letters/redrive", letters)["redriven"], 1)
    for queue in ("plain", "fair"):
        equal([it.value for it in drain(node, queue)], [rejected.value])


def rewrites_under_encryption() -> None:
    run([BINARY, "keys", "generate", "master.key"])
    node = Node("one", "--master-key-file", "master.key")
    compacted, recompressed = Mirror(node, "latest", cleanup="compact").fill(), Mirror(node).fill()
    latest = {it.key: it for it in compacted.records}

    def check_keys() -> None:
        equal({key: node.get(f"/v1/topics/latest/keys/{key}?partition={it.partition}") for key, it in latest.items()}, {key: it.value for key, it in latest.items()})

    check_keys()
    compacted.check()
    equal(node.post("/v1/topics/latest/compact")["removed_records"], len(compacted.records) - len(latest))
    compacted.written = [[it for it in written if latest[it.key] == it] for written in compacted.written]
    check_keys()
    http("PATCH", node.url + recompressed.path, {"compression": "zstd"})
    wait_for("recompression", lambda: metric(node, "pilgrimage_log_compression_saved_bytes_total"))
    node.post("/v1/encryption/rotate")
    recompressed.extend()
    for mirror in (compacted, recompressed):
        mirror.check()
    node.kill()
    node.start()
    check_keys()
    for mirror in (compacted, recompressed):
        mirror.check()
    verify(node)
    stored = b"".join(it.read_bytes() for it in Path("one").rglob("*") if it.is_file())
    equal([it for it in compacted.records + recompressed.records if it.value.encode() in stored], [])


def continues(mirror: Mirror, node: Node) -> None:
    """The topic is whole on that node, is still a mirror, and takes the next records."""
    mirror.node = node
    mirror.check()
    refused(request(node, "POST", f"{mirror.path}/publish", b"stray"), 409, REFUSAL)
    mirror.extend()
    mirror.check()


def kills_and_backups() -> None:
    node = Node()
    mirror = Mirror(node).fill()
    node.kill()
    node.start()
    continues(mirror, node)
    node.cli("backup", "backup")
    verify(node)
    for index in Path("one").rglob("*.index"):
        index.unlink()
    node.start()
    mirror.check()
    node.kill()
    run([BINARY, "restore", "backup", "--storage", "restored"])
    continues(mirror, Node("restored"))
    verify(mirror.node)


def object_storage() -> None:
    Path("bucket").mkdir(0o700)
    store = ("--object-store", Path("bucket").resolve().as_uri())
    node = Node("one", *store)
    mirror = Mirror(node, local_retention_bytes=4096).fill()
    mirror.extend()
    node.post(f"{mirror.path}/offload")
    equal([it["uploaded_to"] for it in node.partitions("orders")], mirror.ends)
    assert node.partitions("orders")[0]["local_start"] > LONG_GAP, node.partitions("orders")
    mirror.check()
    for record in mirror.records[::9]:
        page = node.get(f"{mirror.path}/partitions/{record.partition}/records?from=timestamp:{record.timestamp}&limit=1")
        equal(list(map(from_json, page["records"])), [record])
    # The last upload has only a gap.
    mirror.append(0, 7)
    node.stop()
    shutil.rmtree("one")
    node = Node("one", *store, "--restore")
    continues(mirror, node)
    http("PUT", f"{node.url}/v1/queues/cold", {"topics": ["orders"], "start": "earliest"})
    equal(sorted(drain(node, "cold")), mirror.records)
    verify(node)


def batch_positions(segment: Path) -> list[tuple[int, int]]:
    """The position and the number of records of each batch."""
    data = segment.read_bytes()
    found, position = [], data.find(b"PLG\1")
    while data[position : position + 4] == b"PLG\1":
        found.append((position, int.from_bytes(data[position + 80 : position + 84], "little")))
        position += int.from_bytes(data[position + 8 : position + 12], "little")
    return found


def failover_and_repair() -> None:
    cluster = Cluster(flags=SCRUBBING)
    mirror = Mirror(cluster.node, replication_factor=3)
    # The replica that returns has missed the late start and its trim.
    with cluster.killed(cluster.named(cluster.node.partitions("orders")[1]["leader"])):
        mirror.node = cluster.node
        mirror.fill()
    with cluster.killed(cluster.leader("orders")):
        mirror.node = cluster.node
        mirror.extend()
        mirror.check()
    cluster.wait_until_in_sync()

    victim = cluster.leader("orders")
    segment = min(Path(victim.name, "topics").glob("*/0/*.log"), key=lambda it: (mirror.id.replace("-", "") not in str(it).replace("-", ""), it))
    valid, batches = segment.read_bytes(), batch_positions(segment)
    empty, sparse = (next(position for position, count in batches if count == wanted) for wanted in (0, 7))
    with segment.open("r+b") as file:
        for position in (empty + 125, sparse + 200):
            file.seek(position)
            file.write(bytes([valid[position] ^ 255]))
    wait_for("the repair", lambda: segment.read_bytes() == valid)
    for node in cluster.nodes:
        for partition, written in enumerate(mirror.written):
            wait_for("the replica", lambda node=node, partition=partition, written=written: mirror.read_pages(node, partition, "replica=local") == (written, mirror.ends[partition]))
    continues(mirror, victim)
    for node in cluster.nodes:
        node.kill()
    run([BINARY, "log", "verify", *(it.name for it in cluster.nodes)])


def http_writes(node: Node) -> dict[str, Callable[[], Response]]:
    """Every request that appends to `orders`. Each can be repeated."""
    path, record = "/v1/topics/orders", {"key": "k", "value": "stray", "partition": 0}
    node.append(f"sample-{node.name}", [{"value": "stray"}])
    binary = request(node, "GET", f"/v1/topics/sample-{node.name}/partitions/0/records?from=0", headers={"accept": OUR_BATCHES}).body
    producer = node.post("/v1/producers")
    numbered = {f"pilgrimage-producer-{name}": str(value) for name, value in (producer | {"sequence": 0}).items()}
    # More than a node buffers for another one.
    lines = [(json.dumps(record | {"value": "x" * 100_000}) + "\n").encode()] * 15

    def post(path: str, body: Any = None, **headers: str) -> Callable[[], Response]:
        return lambda: request(node, "POST", path, body() if callable(body) else body, headers)

    return {
        "publish": post(f"{path}/publish", b"stray"),
        "acks=none": post(f"{path}/publish?acks=none", b"stray"),
        "JSON": post(f"{path}/records", [record]),
        "JSON with acks=none": post(f"{path}/records?acks=none", [record]),
        "binary": post(f"{path}/records?partition=0", binary, **{"content-type": OUR_BATCHES}),
        "long value": post(f"{path}/publish?partition=0", lambda: iter(lines[:9])),
        "long stream": post(f"{path}/records?partition=0", lambda: iter(lines), **{"content-type": "application/x-ndjson"}),
        "stream with dead letters": post(f"{path}/records?dead_letter=bad-lines", lambda: iter(lines[:1]), **{"content-type": "application/x-ndjson"}),
        "refused line": post("/v1/topics/other/records?dead_letter=orders", b"not JSON\n", **{"content-type": "application/x-ndjson"}),
        "idempotency key": post(f"{path}/records", [record], **{"idempotency-key": node.name}),
        "sequence number": post(f"{path}/publish?partition=0", b"stray", **numbered),
        "transaction": post("/v1/transactions", {"records": {"other": [record], "orders": [record]}}),
        "job": post("/v1/queues/orders/jobs", {"jobs": [record]}),
        "schedule": post("/v1/schedules/yearly/run"),
        "source": post("/v1/hooks/forms", {"node": node.name}, **{"x-token": "example"}),
    }


def sqs_writes(node: Node) -> list[Response]:
    queue, message = {"QueueUrl": f"{node.url}/000000000000/orders"}, {"MessageBody": "stray"}
    calls = {"SendMessage": queue | message, "SendMessageBatch": queue | {"Entries": [message | {"Id": "1"}]}}
    headers = {"content-type": "application/x-amz-json-1.0"}
    return [request(node, "POST", "/", body, headers | {"x-amz-target": f"AmazonSQS.{action}"}) for action, body in calls.items()]


def kafka_produce(cluster: Cluster, producer: tuple[int, int, int] = (-1, -1, -1), transaction: str | None = None) -> Any:
    records = batch((0, b"k", b"stray", []), attributes=TRANSACTIONAL if transaction else 0, producer=producer)
    data = [{"Name": "orders", "PartitionData": [{"Index": 0, "Records": records}]}]

    def attempt() -> Any:
        response = Connection(cluster.leader("orders").address).call("Produce", 8, TransactionalId=transaction, Acks=-1, TimeoutMs=60_000, TopicData=data)
        result = response["Responses"][0]["PartitionResponses"][0]
        return result["ErrorCode"] != KafkaError.NOT_LEADER_FOR_PARTITION and result

    return wait_for("the leader's response", attempt)


def stray_writes() -> None:
    cluster = Cluster()
    first, schedule = cluster.node, {"topic": "orders", "cron": "0 0 1 1 *", "record": {"value": "stray"}}
    source = {"topic": "orders", "verify": "token", "header": "x-token", "secrets": ["example"]}
    writers = {"schedules/yearly": schedule, "sources/forms": source, "queues/other": {"topics": ["other"], "dead_letter": "orders"}}
    # These outlive their topic, so they can meet a mirror, although they cannot be created for one.
    for topic in ("orders", "other"):
        first.create(topic)
    for path, settings in writers.items():
        http("PUT", f"{first.url}/v1/{path}", settings)
    http("DELETE", f"{first.url}/v1/topics/orders?force=true")
    mirror = Mirror(first, replication_factor=3, timestamp_type="append")
    mirror.extend()
    for path, settings in writers.items():
        refused(request(first, "PUT", f"/v1/{path}-too", settings), 409, REFUSAL, path)
    Mirror(first, "hook.push-dead-letters")
    refused(request(first, "PUT", "/v1/subscriptions/hook", {"topics": ["other"], "url": first.url}), 409, REFUSAL)
    refused(request(first, "POST", "/v1/topics/other/records?dead_letter=orders", b'{"value": 1}\n', {"content-type": "application/x-ndjson"}), 409, REFUSAL)
    refused(request(first, "DELETE", mirror.path), 409, "topic delete orders --force")
    (deletion,) = Connection(first.address).call("DeleteTopics", 5, TopicNames=["orders"], TimeoutMs=60_000)["Responses"]
    assert deletion["ErrorCode"] == KafkaError.POLICY_VIOLATION and "--force" in deletion["ErrorMessage"], deletion
    http("PUT", f"{first.url}/v1/queues/orders", {"topics": ["orders"]})
    writes = {node: http_writes(node) for node in cluster.nodes}
    transactions = Connection(coordinator(cluster, "till", is_transaction=True).address)
    granted = wait_for("a producer id", lambda: not (it := transactions.call("InitProducerId", 0, TransactionalId="till", TransactionTimeoutMs=600_000))["ErrorCode"] and it)
    number, epoch = granted["ProducerId"], granted["ProducerEpoch"]
    idempotent = (transactions.call("InitProducerId", 0)["ProducerId"], 0, 0)

    def add_partition() -> int:
        names = {"TransactionalId": "till", "ProducerId": number, "ProducerEpoch": epoch, "Topics": [{"Name": "orders", "Partitions": [0]}]}
        response = transactions.call("AddPartitionsToTxn", 0, **{f"V3AndBelow{name}": value for name, value in names.items()})
        return response["ResultsByTopicV3AndBelow"][0]["ResultsByPartition"][0]["PartitionErrorCode"]

    for node in cluster.nodes:
        for name, write in writes[node].items():
            refused(write(), 409, REFUSAL, name, node.name)
        for response in sqs_writes(node):
            assert response.status == 400 and REFUSAL in response.json()["message"], response
        for query, change in itertools.product(("", "?force=true"), ({"partitions": 4}, {"timestamp_type": "append"})):
            refused(request(node, "PATCH", mirror.path + query, change), 400, "of a mirror follows Kafka")
    for response in (kafka_produce(cluster), kafka_produce(cluster, idempotent)):
        assert response["ErrorCode"] == KafkaError.POLICY_VIOLATION and REFUSAL in response["ErrorMessage"], response
    equal(add_partition(), KafkaError.POLICY_VIOLATION)
    equal(kafka_produce(cluster, (number, epoch, 0), "till")["ErrorCode"], KafkaError.INVALID_TXN_STATE)
    first.append("other", [{"value": "dies"}])
    (message,) = wait_for("a message", lambda: first.post("/v1/queues/other/acquire")["messages"])
    first.post("/v1/queues/other/acknowledge", {"reject": [{"token": message["token"], "reason": "torn"}]})
    assert REFUSAL in wait_for("the error of the dead letter", lambda: first.get("/v1/queues/other").get("dead_letter_error"))
    equal([it["log_end"] for it in first.partitions("orders")], mirror.ends)
    equal(first.values("other"), ["dies"])
    mirror.check()

    equal(first.post(f"{mirror.path}/mirror/move", {"ends": mirror.ends})["moved_at"], mirror.ends)
    for node in reversed(cluster.nodes):
        for name, write in writes[node].items():
            assert (response := write()).status in (200, 202, 204), (name, node.name, response)
        for response in sqs_writes(node):
            assert response.status == 200 and not response.json().get("Failed"), response
    equal(add_partition(), 0)
    equal([it["ErrorCode"] for it in (kafka_produce(cluster), kafka_produce(cluster, idempotent))], [0, 0])
    wait_for("the dead letter", lambda: "dies" in first.values("orders"))
    equal(kafka_produce(cluster, (number, epoch, 0), "till")["ErrorCode"], 0)
    equal(first.get(mirror.path)["timestamp_type"], "append")
    stored = first.records("orders")
    equal(by_partition(from_json(it) for it in stored if it["offset"] < mirror.ends[it["partition"]]), mirror.records)
    equal(min(it["offset"] for it in stored if it["partition"] == 0 and it["offset"] >= mirror.ends[0]), mirror.ends[0])
    http("PATCH", first.url + mirror.path, {"timestamp_type": "create"})


def guards_of_the_routes() -> None:
    node = Node()
    mirror, other = Mirror(node), Mirror(node, "other")
    mirror.append(0, 3, ("x.x", 0), 4)
    node.create("ordinary")
    record = mirror.new_record(0, 10)
    valid, kind = kafka_batch([record], range(10, 11)), {"content-type": KAFKA_BATCHES}

    def append(query: str = "from=10&to=11", body: bytes = valid, route: str = mirror.route(0)) -> Response:
        return request(node, "POST", f"{route}&{query}", body, kind)

    def put(topic: str, origin: dict[str, str], partitions: int = 3) -> Response:
        return request(node, "PUT", f"/v1/topics/{topic}/mirror", {"origin": origin, "settings": {"partitions": partitions}})

    def move_group(offset: int, group: str = "billing") -> Response:
        return request(node, "POST", f"{mirror.path}/mirror/groups", {"group": group, "offsets": [{"partition": 0, "offset": offset}]})

    for start in (0, 9, 11):
        refused(response := append(f"from={start}&to=12"), 412, "")
        equal(response.json()["end_offset"], 10)
    refused(append("from=10&to=10"), 400, "`to` must be above `from`")
    refused(append(f"from=10&to={2**63}"), 400, "below 2^63")
    refused(append(body=kafka_batch([record._replace(offset=11)], range(11, 12))), 400, "beyond the end")
    refused(append(body=batch((0, bytes(4), bytes(6), []), attributes=CONTROL | TRANSACTIONAL, producer=(1, 0, -1), span=range(10, 11))), 400, "marker")
    refused(append(body=valid[:-1] + b"?"), 400, "cannot be stored")
    refused(append(body=valid[:-1]), 400, "cannot be stored")
    refused(append(route=mirror.route(0).replace(mirror.id, other.id)), 404, "orders")
    refused(append(route=mirror.route(3)), 404, "partition")
    refused(append(route=f"/v1/topics/ordinary/partitions/0/mirror?id={node.get('/v1/topics/ordinary')['id']}"), 409, "is not a mirror")
    refused(request(node, "POST", f"{mirror.route(0)}&from=10&to=11", valid, {"content-type": OUR_BATCHES}), 415, KAFKA_BATCHES)

    refused(put("ordinary", ORIGIN), 409, "is not a mirror")
    refused(put("orders", ORIGIN | {"topic_id": "second"}), 409, "another Kafka topic")
    refused(put("orders", ORIGIN | {"cluster_id": "second"}), 409, "another Kafka topic")
    equal([put("other", ORIGIN, it).json()["partitions"] for it in (3, 5, 2)], [3, 5, 5])

    refused(move_group(11), 416, "copied up to offset 10")
    equal([move_group(6).json()["moved_groups"] for _ in range(2)], [["billing"]] * 2)
    refused(move_group(5), 409, "already further here")
    equal([it["offset"] for it in node.get("/v1/groups/billing/offsets")["offsets"] if it["partition"] == 0], [6])
    http("PUT", f"{node.url}/v1/queues/packing", {"topics": ["orders"]})
    refused(move_group(6, "packing"), 409, "queue")
    node.post("/v1/groups/busy/poll", {"topics": ["orders"]})
    refused(move_group(10, "busy"), 409, "has members")

    refused(request(node, "POST", f"{mirror.path}/mirror/move", {"ends": [9, 0, 0]}), 409, "other ends")
    refused(request(node, "POST", "/v1/topics/ordinary/mirror/move"), 409, "is not a mirror")
    mirror.check()
    equal([node.post(f"{mirror.path}/mirror/move")["moved_at"] for _ in range(2)], [[10, 0, 0]] * 2)
    refused(append(), 409, "has moved here")
    refused(put("orders", ORIGIN, 4), 409, "has moved here")
    equal([(it["topic"], it.get("moved_at")) for it in node.get("/v1/mirrors")["mirrors"]], [("orders", [10, 0, 0]), ("other", None)])
    http("DELETE", f"{node.url}/v1/topics/other?force=true")
    node.create("other")
    node.append("other", [{"value": "mine"}])
    equal([it["topic"] for it in node.get("/v1/mirrors")["mirrors"]], ["orders"])


def reports() -> None:
    """Another node stands in for Kafka."""
    origin, cluster = Node("origin"), Cluster()
    first, last = cluster.nodes[0], cluster.nodes[-1]
    origin.create("orders", 2)
    origin.append("orders", [{"value": "one", "partition": 0}])
    command = [BINARY, "--url", first.url, "mirror", "--from", properties("client", {"bootstrap.servers": origin.address})]

    def report() -> Any:
        return next(iter(last.get("/v1/mirror-reports?topic=orders")["reports"]), {})

    def findings() -> list[tuple[str, str]]:
        return [(it["severity"], it["text"]) for it in last.get("/v1/cluster")["findings"] if it["kind"] == "mirror"]

    copier = Process("copier", [*command, "run", "orders"])
    copier.wait_for("a report of the whole copy", lambda: [(it["state"], it.get("lag")) for it in report().get("partitions", [])] == [("copying", 0)] * 2)
    equal(findings(), [])
    assert 'pilgrimage_mirror_lag{topic="orders",partition="1"} 0' in last.get("/metrics")
    copier.stop()
    equal((report()["state"], [it[0] for it in findings()]), ("ended", ["notice"]))
    assert "has ended" in run([*command, "status"])

    # A command that dies has promised another report.
    first.post("/v1/mirror-reports", {"next_within_ms": 1, "reports": [{"topic": "orders", "id": report()["id"], "partitions": [{"state": "copying", "lag": 0}] * 2}]})
    wait_for("the silence to be noticed", lambda: report()["state"] == "silent")
    assert "has died" in run([*command, "status"], fails=True)
    equal([(severity, "has died" in text) for severity, text in findings()], [("warning", True)])
    assert "pilgrimage_mirror_lag{" not in last.get("/metrics")

    origin.append("orders", [{"value": "lost", "partition": 0}])
    http("DELETE", f"{origin.url}/v1/topics/orders/partitions/0/records?before=2")
    run([*command, "run", "orders", "--until-caught-up"], fails=True)
    last.kill()
    last.start()
    equal([it["state"] for it in report()["partitions"]], ["stopped", "ended"])
    assert "deleted the offsets from 1 to 1" in findings()[0][1]
    assert 'pilgrimage_mirror_state{topic="orders",state="stopped"} 1' in last.get("/metrics")
    run([*command, "run", "orders", "--until-caught-up", "--skip-deleted"])
    origin.kill()
    printed = run([*command, "status"], fails=True)
    assert "not compared with Kafka" in printed and "skipping offset 1, which Kafka has deleted" in printed, printed
    first.post("/v1/topics/orders/mirror/move")
    equal((report().get("state"), report()["changes"], findings()), (None, [{"partition": 0, "kind": "deleted", "first": 1, "last": 1}], []))


def rights() -> None:
    Path("password").write_text(PASSWORD)
    node = Node("one", "--auth", "--admin-password-file", "password")
    users = itertools.count()

    def call(topic_rights: list[str], group_rights: list[str], method: str, path: str, body: Any, name: str = "orders") -> Response:
        user = f"user-{next(users)}"
        _, key = node.login(user)
        for resource, named, operations in (("topic", name, topic_rights), ("group", "billing", group_rights)):
            if operations:
                node.post("/v1/acls", {"principal": user, "effect": "allow", "operations": operations, "resource": resource, "name": named})
        return request(node, method, path, body, {"authorization": f"Bearer {key}"} | ({"content-type": KAFKA_BATCHES} if body == b"" else {}))

    def needs(topic_rights: list[str], group_rights: list[str], *asked: Any) -> Any:
        """The request fails without any one of the rights, whichever others the user has."""
        equal(request(node, *asked).status, 401)
        for lacking in topic_rights:
            others = [it for it in ("describe", "read", "write", "create", "alter", "delete") if it != lacking]
            refused(call(others, group_rights, *asked), 403, lacking)
        if group_rights:
            refused(call(topic_rights, [], *asked), 403, "billing")
        assert (response := call(topic_rights, group_rights, *asked)).status in (200, 201, 204), response
        return response.body and response.json()

    path = "/v1/topics/orders"
    route = f"{path}/partitions/0/mirror?id={needs(['create', 'alter'], [], 'PUT', f'{path}/mirror', {'origin': ORIGIN})['id']}"
    equal(needs(["write", "alter"], [], "POST", f"{route}&from=0&to=4", b"")["end"], 4)
    equal(needs(["read"], [], "GET", route, None)["end"], 4)
    needs(["alter"], ["read"], "POST", f"{path}/mirror/groups", {"group": "billing", "offsets": [{"partition": 0, "offset": 4}]})
    needs(["alter"], [], "POST", "/v1/mirror-reports", {"reports": [{"topic": "orders", "id": "", "partitions": []}]})
    needs(["alter"], [], "POST", f"{path}/mirror/changes", {"changes": []})
    equal([len(call(["describe"], [], "GET", "/v1/mirror-reports", None, it).json()["reports"]) for it in ("orders", "other")], [1, 0])
    equal([len(call(["describe"], [], "GET", "/v1/mirrors", None, it).json()["mirrors"]) for it in ("orders", "other")], [1, 0])
    equal(needs(["alter"], [], "POST", f"{path}/mirror/move", None)["moved_at"], [4])


def definitions() -> None:
    node = Node()
    mirror = Mirror(node)
    mirror.extend()
    exported = json.loads(node.cli("export", "-o", "json"))
    equal(exported["topics"]["orders"]["partitions"], 3)

    def changed(**settings: object) -> str:
        Path("file.json").write_text(json.dumps(exported | {"topics": {"orders": exported["topics"]["orders"] | settings}}))
        return "file.json"

    node.cli("diff", "--check", "-f", changed())
    node.cli("apply", "-f", changed(retention_ms="30d"))
    equal(node.get(mirror.path)["retention_ms"], 30 * 86_400_000)
    for settings in ({"partitions": 4}, {"timestamp_type": "append"}):
        file = changed(retention_ms="40d", **settings)
        assert "of a mirror follows Kafka" in run([BINARY, "--url", node.url, "apply", "--allow-loss", "-f", file], fails=True)
    equal(node.get(mirror.path)["retention_ms"], 30 * 86_400_000)
    continues(mirror, node)
    node.post(f"{mirror.path}/mirror/move")
    node.cli("apply", "--allow-loss", "-f", changed(partitions=4, timestamp_type="append"))


main(
    http_readers,
    groups,
    queues_and_webhooks,
    rewrites_under_encryption,
    kills_and_backups,
    object_storage,
    failover_and_repair,
    stray_writes,
    guards_of_the_routes,
    reports,
    rights,
    definitions,
)
