"""SQS messages are records: other protocols share them, and they survive `kill -9`."""

from pathlib import Path

from common import (
    Queue,
    bodies,
    connect,
    create,
    fifo,
    identity,
    refused,
    text,
    wait_until_served,
)
from harness import Cluster, Node, equal, http, main, run, wait_for
from semantics import TYPED, md5


def curl_and_kafka_share_the_log() -> None:
    node = Node()
    queue = create(connect(node.url), "orders")
    kcat = ["kcat", "-b", node.address, "-t", "orders"]
    curl = ["curl", "-fsS", f"{node.url}/v1/topics/orders/publish", "--data-binary"]
    queue.send('{ "tea": 1.0 }', MessageGroupId="ada", MessageAttributes={"source": text("sqs")})
    equal(run([*kcat, "-C", "-e", "-f", "%k|%s|%h"]), 'ada|{ "tea": 1.0 }|source=sqs')
    (taken,) = node.post("/v1/queues/orders/acquire", {"wait": "20s"})["messages"]
    equal((taken["key"], taken["value"], queue.receive()), ("ada", '{ "tea": 1.0 }', []))
    node.post("/v1/queues/orders/acknowledge", {"accept": [taken["token"]]})

    def arrives(body: str, headers: dict[str, str]) -> None:
        message, attributes = queue.one(), {name: text(value) for name, value in headers.items()}
        equal((message["Body"], message.get("MessageAttributes", {})), (body, attributes))
        equal(message.get("MD5OfMessageAttributes"), md5(attributes) if headers else None)
        queue.delete(message)

    run([*curl, "thé", "-H", "Pilgrimage-Header-source: curl"])
    arrives("thé", {"source": "curl"})
    run([*kcat, "-P", "-z", "gzip", "-H", "source=kafka", "-H", "not allowed=x"], "milk" * 100)
    arrives("milk" * 100, {"source": "kafka"})
    Path("bytes").write_bytes(b"\x00\xff")
    for command in ([*curl, "@bytes"], [*kcat, "-P", "bytes"]):
        run(command)
        arrives("AP8=", {"pilgrimage.encoding": "base64"})
    node.append("orders", [{"key": "ada", "value": None}])
    arrives("", {})
    queue.has(0)
    queue.purge_queue()
    equal(len(node.records("orders")), 6)
    queue.delete_queue()
    equal([it["name"] for it in node.get("/v1/topics")["topics"]], ["__groups"])


def existing_topics_and_queues_are_served() -> None:
    node = Node()
    sqs = connect(node.url)
    node.create("events", 3)
    node.append("events", [{"partition": it, "value": str(it), "timestamp": 4000} for it in range(3)])
    queue = create(sqs, "events")
    messages = queue.take(3)
    equal((bodies(messages), len({it["MessageId"] for it in messages})), (["0", "1", "2"], 3))
    queue.delete_queue()
    equal(sorted(node.values("events")), ["0", "1", "2"])
    for call in (queue.receive, queue.send):
        with refused("QueueDoesNotExist"):
            call()

    http("PUT", f"{node.url}/v1/queues/chores", {"lock": "2m", "max_deliveries": 1})
    queue = Queue(sqs, sqs.get_queue_url(QueueName="chores")["QueueUrl"])
    equal((sqs.list_queues()["QueueUrls"], queue.attributes()["VisibilityTimeout"]), ([queue.url], "120"))
    sent, message = queue.send(), queue.one(VisibilityTimeout=0)
    equal(message["MessageId"], sent["MessageId"])
    equal(wait_for("the dead letter", lambda: node.values("chores.dead-letters")), ["tea"])


def a_redriven_dead_letter_is_delivered_again() -> None:
    node = Node()
    sqs = connect(node.url)
    for make in (create, fifo):
        dead = make(sqs)
        queue = make(sqs, RedrivePolicy=dead.after(1))
        queue.send(MessageGroupId="g", MessageAttributes=TYPED)
        queue.one(VisibilityTimeout=0)
        equal(queue.receive(), [])
        dead.has(1)
        node.cli("queue", "redrive", queue.name)
        message = queue.one()
        equal((message["Body"], message["MessageAttributes"], identity(message)[1]), ("tea", TYPED, 1))


def state_survives_kills_and_ages_with_the_clock() -> None:
    node = Node()
    sqs, command = connect(node.url), node.command
    brief, dead, ordered = create(sqs, MessageRetentionPeriod=300), create(sqs), fifo(sqs)
    queue = create(sqs, RedrivePolicy=dead.after(2), MaximumMessageSize=2048)

    def restart(minutes_ahead: int) -> None:
        node.kill()
        library = next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))
        node.command = ["env", f"LD_PRELOAD={library}", f"FAKETIME=+{minutes_ahead}m", "FAKETIME_DONT_FAKE_MONOTONIC=1", "NO_FAKE_STAT=1", *command]
        node.start()
        wait_until_served(brief, dead, ordered, queue)

    queue.tag_queue(Tags={"team": "shop"})
    queue.send("deleted")
    queue.delete(queue.one())
    queue.send("held", MessageAttributes=TYPED)
    held = queue.one()
    queue.send("delayed", DelaySeconds=300)
    queue.has(0, 1, 1)
    attributes = queue.attributes()
    brief.send("old")
    original = ordered.send("first", MessageGroupId="a", MessageDeduplicationId="d")

    restart(3)
    equal(ordered.send("duplicate", MessageGroupId="b", MessageDeduplicationId="d")["MessageId"], original["MessageId"])
    equal((queue.receive(), queue.attributes(), queue.list_queue_tags()["Tags"]), ([], attributes, {"team": "shop"}))
    equal(brief.one(VisibilityTimeout=0)["Body"], "old")
    brief.send("recent")
    queue.hide(held, 0)
    equal(identity(queue.one(VisibilityTimeout=0)), (held["MessageId"], 2))
    equal(queue.receive(), [])
    dead.has(1)

    restart(5)
    # The jump of the clock holds expiry.
    node.cli("cluster", "resume-retention")
    ordered.send("second", MessageGroupId="c", MessageDeduplicationId="d")
    for source, expected in ((ordered, ["first", "second"]), (brief, ["recent"]), (queue, ["delayed"])):
        equal(bodies(source.take(len(expected)) + source.receive()), expected)
    letter = dead.one()
    equal((letter["MessageId"], letter["MessageAttributes"]), (held["MessageId"], TYPED))


def a_new_leader_keeps_order_and_drops_duplicates() -> None:
    cluster = Cluster()
    queue = fifo(connect(cluster.node.url))
    cluster.wait_until_in_sync()
    ids = [queue.send(it, MessageGroupId="g", MessageDeduplicationId=it)["MessageId"] for it in "abc"]
    queue.delete(queue.one())
    held, victim = queue.one(), cluster.leader(queue.name)
    cluster.kill(victim)
    wait_for("a new leader", lambda: all(it.partitions(queue.name)[0].get("leader") not in (None, victim.name) for it in cluster.nodes))
    for node in cluster.nodes:
        queue.sqs = connect(node.url)
        wait_until_served(queue)
        equal([queue.send("again", MessageGroupId="h", MessageDeduplicationId=it)["MessageId"] for it in "abc"], ids)
        equal(queue.receive(), [])
    queue.delete(held)
    equal((identity(queue.one()), cluster.node.values(queue.name)), ((ids[2], 1), ["a", "b", "c"]))


main(
    curl_and_kafka_share_the_log,
    existing_topics_and_queues_are_served,
    a_redriven_dead_letter_is_delivered_again,
    state_survives_kills_and_ages_with_the_clock,
    a_new_leader_keeps_order_and_drops_duplicates,
)
