"""The other clients, which sign their requests to a node with authentication.

Each program takes `ENDPOINT KEY SECRET ACTION [QUEUE]`. The action `tour` makes the same calls in each SDK, and prints their results.
"""

import itertools
import subprocess
import sys
from pathlib import Path

from common import DUMMY, Queue, access_key, auth_flags, connect, create, fifo
from drivers import coordinator, for_each, prints
from harness import (
    JVM_TUNING,
    ROOT,
    Cluster,
    Command,
    Node,
    Process,
    equal,
    main,
    numbered,
    run,
)


def program(client: str) -> Command:
    if client == "javascript":
        return ["node", ROOT / "tests/sqs/client.cjs"]
    if client == "celery":
        return [sys.executable, "-B", ROOT / "tests/sqs/celery_app.py"]
    if client.startswith("celery-"):
        tools = subprocess.check_output([ROOT / ".ci/install-tools", ROOT / "tests/sqs" / client], text=True).strip()
        return [f"{tools}/venv/bin/python", "-B", ROOT / "tests/sqs/celery_app.py"]
    built = subprocess.check_output([ROOT / ".ci/build-kafka-clients", client, "sqs"], text=True).strip()
    return [built] if client == "go" else ["java", *JVM_TUNING, "-Dfile.encoding=UTF-8", "-Dstdout.encoding=UTF-8", "-cp", built, "Client"]


def start(client: str) -> tuple[object, Command]:
    """Returns a boto3 client and the program, for a new node. Go gets TLS, with which it uses HTTP/2."""
    node = Node(secure=True) if client == "go" else Node("one", *auth_flags())
    key, trust = access_key(node, "ada", "operator"), ["SSL_CERT_FILE=tls/ca.pem"] if client == "go" else []
    return connect(node.url, key), ["env", f"AWS_ENDPOINT_URL={node.url}", *trust, *program(client), node.url, *key]


def tours_the_calls(client: str) -> None:
    _, command = start(client)
    equal(run([*command, "tour"]).splitlines(), ["sent good failed bad", "<tea> 🍵 00ff 2", "no queue"])


def consumes_with_heartbeats_and_dead_letters(client: str) -> None:
    sqs, command = start(client)
    dead, good = create(sqs), ["slow", *numbered(0, 24)]
    for action, bad in (("consume", ["poison"]), ("consume-batches", [])):
        queue = create(sqs, RedrivePolicy=dead.after(2))
        consumer = Process(action, [*command, action, queue.url])
        for body in bad + good:
            queue.send(body)
        expected = [f"{it} 1" for it in good + bad] + [f"{it} 2" for it in bad]
        prints(consumer, expected)
        queue.has(0)
        equal(sorted(consumer.lines()), sorted(expected))
    equal(dead.one()["Body"], "poison")


def runs_tasks_through_a_retry_and_a_killed_worker(client: str) -> None:
    sqs, command = start(client)
    tasks = ["retried", "interrupted", *numbered(0, 10)]
    for name in ("tasks", "tasks.fifo"):
        Path("done").write_text("")
        run([*command, "send", name, *tasks])
        worker = Process(name, [*command, "work", name])
        worker.wait_for("the long task", Path("started").exists)
        worker.kill()
        worker.start()
        worker.wait_for("all tasks", lambda: set(Path("done").read_text().split()) == set(tasks))
        Queue(sqs, sqs.get_queue_url(QueueName=name)["QueueUrl"]).has(0)
        worker.kill()
        Path("started").unlink()


def through_a_kill(client: str, kills_leader: bool) -> None:
    command, cluster = program(client), Cluster()
    queue = fifo(connect(cluster.node.url), VisibilityTimeout=5)
    cluster.wait_until_in_sync()
    victim = cluster.leader(queue.name) if kills_leader else coordinator(cluster, queue.name)
    first, second = (it for it in cluster.nodes if it is not victim)
    producer = Process("producer", [*command, first.url, *DUMMY, "produce", queue.url])
    consumer = Process("consumer", [*command, second.url, *DUMMY, "consume", queue.url])
    producer.send(numbered(0, 600))
    prints(consumer, numbered(0, 50))
    cluster.kill(victim)
    producer.send(numbered(600, 900))
    equal(producer.finish(), numbered(0, 900))
    prints(consumer, numbered(0, 900))
    Queue(connect(first.url), queue.url).has(0)
    equal(first.values(queue.name), numbered(0, 900))
    # A message may be redelivered, but not after the next of its group.
    for group in range(10):
        equal([it for it, _ in itertools.groupby(it for it in consumer.lines() if it.endswith(str(group)))], numbered(0, 900)[group::10])


def survives_a_kill_of_the_leader(client: str) -> None:
    through_a_kill(client, kills_leader=True)


def survives_a_kill_of_the_coordinator(client: str) -> None:
    through_a_kill(client, kills_leader=False)


main(
    **for_each(["javascript", "java", "go"], tours_the_calls),
    **for_each(["javascript"], consumes_with_heartbeats_and_dead_letters),
    **for_each(["celery", "celery-53", "celery-54"], runs_tasks_through_a_retry_and_a_killed_worker),
    **for_each(["go"], survives_a_kill_of_the_leader, survives_a_kill_of_the_coordinator),
)
