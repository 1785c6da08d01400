"""Healthy clusters, and those that lose nodes."""

import shutil

from harness import Cluster, equal, wait_for
from prometheus import Prometheus, rules_of, shipped_rules
from scenarios import scenario
from traffic import healthy_traffic, put

# A crowded test machine can really have these troubles.
OF_THE_MACHINE = {"DiskFillsUp", "DiskNearlyFull", "NodeSlow", "RequestsRefused"}
ALL_CONSUMERS_WORK = """
    count(count by (kind) (pilgrimage_consumer_health_seconds{kind!="schedule",state="healthy"})) == 3
    and on () rate(pilgrimage_subscription_delivered_total[1m]) > 0
    and on () rate(pilgrimage_queue_finished_total{outcome="done"}[1m]) > 0
"""


@scenario("gate", "NodeDown", "NodeOffline", "PartitionsUnderReplicated", "PartitionsUnavailable", "NoController", "NoNodeResponds")
def nodes_die_one_by_one() -> None:
    cluster = Cluster()
    one, two, three = cluster.nodes
    put(one, "/v1/topics/strict", replication_factor=3, min_insync_replicas=3)
    stop_traffic = healthy_traffic(one)
    prometheus = Prometheus(cluster.nodes)
    prometheus.wait_for("healthy consumers", lambda: prometheus.query(ALL_CONSUMERS_WORK))
    prometheus.clears(*{rule["alert"] for rule in shipped_rules()} - OF_THE_MACHINE)
    stop_traffic()

    three.kill()
    prometheus.fires("NodeDown", instance="three")
    for name in ("NodeOffline", "PartitionsUnderReplicated", "PartitionsUnavailable"):
        prometheus.fires(name)
    prometheus.clears("NoController")
    two.kill()
    prometheus.fires("NoController")
    prometheus.clears("NoNodeResponds")
    one.kill()
    prometheus.fires("NoNodeResponds")


@scenario("soak")
def a_healthy_cluster_raises_nothing_for_two_minutes() -> None:
    cluster = Cluster(flags=["--memory-limit", "1GiB"])
    healthy_traffic(cluster.node)
    put(cluster.node, "/v1/schedules/pulse", every="1s", topic="orders", missed="all", record={"value": "tick"})
    cluster.wait_until_in_sync()
    prometheus = Prometheus(cluster.nodes, duration="30s")
    prometheus.wait_for("two minutes of work", lambda: prometheus.query(f"{ALL_CONSUMERS_WORK} and on () up offset 2m"))
    raised = {it["metric"]["alertname"] for it in prometheus.query('max_over_time(ALERTS{alertstate="firing"}[1h])')}
    disk = shutil.disk_usage(".")
    if disk.free < 0.12 * disk.total:
        raised.discard("DiskNearlyFull")
    if disk.free < 0.42 * disk.total:
        raised.discard("DiskFillsUp")
    equal(raised, set())
    equal([it["name"] for it in rules_of(prometheus.get("rules")) if it["health"] != "ok"], [])


@scenario("soak", "PartitionsUnavailable", "UncleanElection")
def the_only_replica_is_lost() -> None:
    cluster = Cluster()
    one, _, three = cluster.nodes
    put(one, "/v1/topics/single", partitions=6, replication_factor=1)
    one.append("single", [{"value": it, "partition": it} for it in range(6)])
    prometheus = Prometheus(cluster.nodes)
    prometheus.clears("PartitionsUnavailable", "UncleanElection")
    three.kill()
    shutil.rmtree("three")
    prometheus.fires("PartitionsUnavailable")
    three.start()

    def has_recovered() -> bool:
        one.post("/v1/topics/single/recover", {"accept_data_loss": True})
        return all(it.get("leader") for it in one.partitions("single"))

    wait_for("the recovery", has_recovered, 1)
    prometheus.fires("UncleanElection")
    prometheus.clears("PartitionsUnavailable", "NodeDown", "NodeOffline")
