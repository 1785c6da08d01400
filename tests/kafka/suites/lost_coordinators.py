"""Transactions after an unclean election has set their coordinator or one of their partitions back."""

import shutil
from pathlib import Path

from drivers import Transactor
from harness import Cluster, Process, equal, main, wait_for


def a_successor_commits_only_its_own_records() -> None:
    cluster = Cluster()
    one, two, stale = cluster.nodes
    one.create("orders", replication_factor=3)
    first = Transactor("confluent-kafka", cluster.address)
    first.do("init", "begin", "send 0 first", "commit")
    wait_for("the commit", lambda: not one.get("/v1/kafka/transactions")["transactions"])
    cluster.wait_until_in_sync()
    groups = one.get("/v1/topics/__groups")["id"]
    # Until then, a node takes a missing directory for an empty replica.
    wait_for("the nodes to list their replicas", lambda: all(groups in Path(it.name, "copies.json").read_text().replace("-", "") for it in (one, two)))

    stale.kill()
    wait_for("the replicas to leave", lambda: all(len(it["isr"]) == 2 for it in one.partitions("__groups")))
    first.do("begin", "send 0 second", "commit", "begin", "send 0 never")
    first.kill()
    for node in (one, two):
        node.kill()
    for node in (one, two):
        shutil.rmtree(f"{node.name}/topics/{groups}")
    for node in cluster.nodes:
        Process.start(node)

    def is_recovered() -> bool:
        if all(it.get("leader") == stale.name or len(it["isr"]) == 3 for it in stale.partitions("__groups")):
            return True
        stale.post("/v1/topics/__groups/recover", {"accept_data_loss": True})
        return False

    wait_for("the unclean election", is_recovered, 0.5)
    successor = Transactor("confluent-kafka", cluster.address)
    successor.do("init", "begin", "send 0 third", "commit", "begin", "send 0 fourth", "commit")
    wait_for("the last commit", lambda: "fourth" in stale.values("orders"))
    equal(stale.values("orders"), ["first", "second", "third", "fourth"])


def a_transaction_that_lost_records_does_not_commit() -> None:
    cluster = Cluster()
    cluster.node.create("orders", replication_factor=2, min_insync_replicas=1, unclean_election="aggressive")
    producer = Transactor("confluent-kafka", cluster.address, {"reconnect.backoff.max.ms": 500})
    producer.do("init", "begin", "send 0 half")
    cluster.wait_until_in_sync()
    leader = cluster.leader("orders")
    (stale,) = {cluster.named(name) for name in leader.partitions("orders")[0]["isr"]} - {leader}
    stale.kill()
    producer.do("send 0 lost")
    leader.kill()
    stale.start()
    wait_for("the unclean election", lambda: stale.partitions("orders")[0].get("leader") == stale.name)
    leader.start()
    cluster.wait_until_in_sync()

    (answer,) = producer.attempt("commit")
    assert "INVALID_PRODUCER_ID_MAPPING" in answer, answer
    Transactor("confluent-kafka", cluster.address).do("init", "begin", "send 0 whole", "commit")
    equal(wait_for("the commit", lambda: stale.values("orders")), ["whole"])


main(a_successor_commits_only_its_own_records, a_transaction_that_lost_records_does_not_commit)
