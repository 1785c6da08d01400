"""Transactions after an unclean election has set their coordinator back."""

import shutil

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


main(a_successor_commits_only_its_own_records)
