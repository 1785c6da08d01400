"""The troubles of groups, subscriptions and schedules, and those that they share with queues."""

from confluent_kafka import Producer
from harness import TIMEOUT, Node, wait_for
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
