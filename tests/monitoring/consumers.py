"""The troubles of groups, subscriptions, schedules and mirrors, and those that they share with queues."""

from confluent_kafka import Producer
from harness import BINARY, TIMEOUT, Node, Process, properties, wait_for
from prometheus import Prometheus
from scenarios import scenario
from traffic import acquire, put, repeat


@scenario("soak", "ConsumerUnhealthy", "SubscriptionPaused", "ScheduleSkipped")
def consumers_stop() -> None:
    node = Node()
    node.produce("orders", ["first", "second"])
    node.cli("consume", "--topic", "orders", "--group", "billing", "-n", "1")
    put(node, "/v1/subscriptions/hook", topics=["orders"], start="earliest", url=f"{node.url}/v1/topics/pushed/publish")
    node.post("/v1/subscriptions/hook/pause")
    put(node, "/v1/queues/orders", dead_letter="")
    node.post("/v1/queues/orders/acknowledge", {"reject": [{"token": wait_for("a job", lambda: acquire(node, "orders"))[0]}]})
    put(node, "/v1/schedules/pulse", every="1s", topic="orders", record={"value": "tick"})
    prometheus = Prometheus([node])
    prometheus.fires("SubscriptionPaused", subscription="hook")
    prometheus.fires("ConsumerUnhealthy", kind="queue", state="records_lost")
    prometheus.fires("ConsumerUnhealthy", kind="group", state="no_consumers")
    node.kill()
    prometheus.wait_for("an outage of ten seconds", lambda: prometheus.query("max_over_time(up[16s]) == 0"))
    node.start()
    prometheus.fires("ScheduleSkipped")


@scenario("soak", "BlockedByTransaction")
def a_transaction_stays_open() -> None:
    node = Node()
    put(node, "/v1/queues/orders")
    producer = Producer({"bootstrap.servers": node.address, "transactional.id": "hung", "transaction.timeout.ms": 900_000})
    producer.init_transactions(TIMEOUT)
    producer.begin_transaction()
    producer.produce("orders", "uncommitted")
    producer.flush(TIMEOUT)
    node.produce("orders", ["behind it"])
    repeat(lambda: node.post("/v1/queues/orders/acknowledge", {"accept": acquire(node, "orders", wait="1s")}))
    prometheus = Prometheus([node])
    prometheus.fires("BlockedByTransaction", kind="queue")
    prometheus.clears("QueueStuck", "QueueHasNoWorker", "QueueHasTooFewWorkers")
    node.cli("transaction", "abort", "hung")
    prometheus.clears("BlockedByTransaction")


@scenario("soak", "MirrorNotCopying")
def the_command_that_fills_a_mirror_dies() -> None:
    origin, node = Node("origin"), Node()
    origin.produce("orders", ["first"])
    command = [BINARY, "--url", node.url, "mirror", "run", "orders", "--from", properties("client", {"bootstrap.servers": origin.address})]
    copier, prometheus = Process("copier", command), Prometheus([node])
    prometheus.wait_for("the command's report", lambda: prometheus.query('pilgrimage_mirror_state{state="copying"}'))
    prometheus.clears("MirrorNotCopying")
    copier.kill()
    prometheus.fires("MirrorNotCopying", topic="orders")
    copier.start()
    prometheus.clears("MirrorNotCopying")
