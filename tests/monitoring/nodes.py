"""The troubles of a node's disk, memory, clock, certificate and object store."""

import os
from pathlib import Path

from harness import Cluster, Node, Process, run
from prometheus import Prometheus, await_metric
from restarts import restart, restart_with_clock
from scenarios import scenario
from traffic import put, repeat

# The budgets keep requests from filling a node's memory, so a library in its process does.
LEAK = """
#include <sys/mman.h>
__attribute__((constructor)) static void leak(void) {
    mmap(0, 192 << 20, PROT_READ | PROT_WRITE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_POPULATE, -1, 0);
}
"""


@scenario("soak", "DiskFillsUp", "DiskNearlyFull", "RequestsRefused", "KafkaRequestsFail")
def the_disk_fills() -> None:
    node = Node()
    restart(node, "unshare", "--user", "--map-root-user", "--mount", "sh", "-c", 'mount -t tmpfs -o size=48m,mode=700 tmpfs one && exec "$@"', "sh")
    node.create("filler")
    prometheus = Prometheus([node])
    prometheus.clears("DiskFillsUp", "DiskNearlyFull", "RequestsRefused", "KafkaRequestsFail")
    repeat(lambda: node.post("/v1/topics/filler/records", [{"value": os.urandom(1 << 18).hex()}]), 0.05)
    prometheus.fires("DiskFillsUp")
    prometheus.fires("DiskNearlyFull")
    prometheus.fires("RequestsRefused")
    Path("record").write_bytes(os.urandom(1 << 19))
    Process("kcat", ["kcat", "-P", "-b", node.address, "-t", "filler", "record"])
    prometheus.fires("KafkaRequestsFail")


@scenario("soak", "UnfinishedWorkFillsDisk")
def a_forgotten_queue_keeps_its_topic_beyond_retention() -> None:
    node = Node()
    restart(node, "unshare", "--user", "--map-root-user", "--mount", "sh", "-c", 'mount -t tmpfs -o size=96m,mode=700 tmpfs one && exec "$@"', "sh")
    put(node, "/v1/topics/payouts", partitions=1, retention_bytes=1 << 20)
    put(node, "/v1/queues/payouts")
    prometheus = Prometheus([node])
    prometheus.clears("UnfinishedWorkFillsDisk")
    for _ in range(40):
        node.post("/v1/topics/payouts/records", [{"value": os.urandom(1 << 18).hex()}])
    prometheus.fires("UnfinishedWorkFillsDisk")


@scenario("soak", "NodeSlow")
def the_disk_is_slow() -> None:
    node = Node()
    prometheus = Prometheus([node])
    prometheus.clears("NodeSlow")
    Process("strace", ["strace", "-f", "-p", node.process.pid, "-e", "trace=fdatasync,fsync", "-e", "inject=fdatasync,fsync:delay_exit=400000"])
    repeat(lambda: node.post("/v1/topics/orders/publish", "hello"), 0.05)
    prometheus.fires("NodeSlow", cause="disk")


@scenario("soak", "RecordsCorrupt")
def a_record_is_found_corrupt_before_the_first_scrape() -> None:
    node = Node()
    for value in ("the first record", "the second record"):
        node.produce("orders", [value])
    # After a restart, the records are in the segment and in no cache.
    restart(node)
    (segment,) = [it for it in Path("one/topics").rglob("*.log") if b"the first record" in it.read_bytes()]
    with segment.open("r+b") as file:
        file.seek(file.read().index(b"the first record"))
        file.write(b"X")
    stop = repeat(lambda: node.records("orders"))
    await_metric(node, "pilgrimage_damaged_ranges_total 1")
    stop()
    Prometheus([node]).fires("RecordsCorrupt")


@scenario("soak", "ObjectsNearLimit", "MemoryNearLimit")
def memory_runs_short() -> None:
    node = Node("one", "--memory-limit", "192MiB")
    prometheus = Prometheus([node])
    prometheus.clears("ObjectsNearLimit", "MemoryNearLimit")
    put(node, "/v1/topics/wide", partitions=3300)
    prometheus.fires("ObjectsNearLimit")
    run(["cc", "-shared", "-fPIC", "-o", "leak.so", "-x", "c", "-"], LEAK)
    restart(node, "env", "LD_PRELOAD=./leak.so")
    prometheus.fires("MemoryNearLimit")


@scenario("soak", "ClockWrong")
def one_clock_is_behind() -> None:
    cluster = Cluster()
    restart_with_clock(cluster.named("three"), "-10m")
    Prometheus(cluster.nodes).fires("ClockWrong", instance="three")


@scenario("soak", "RetentionHeld")
def a_node_starts_a_month_later() -> None:
    node = Node()
    node.produce("orders", ["old"])
    restart_with_clock(node, "+30d")
    prometheus = Prometheus([node])
    prometheus.fires("RetentionHeld")
    node.cli("cluster", "resume-retention")
    prometheus.clears("RetentionHeld")


@scenario("soak", "CertificateExpires")
def a_certificate_has_a_week_left() -> None:
    """Prometheus scrapes as the manual says: over TLS, with the API key of a viewer."""
    node = Node(secure=True)
    Path("api-key").write_text(node.login("prometheus", "viewer")[1])
    put(node, "/v1/queues/mails")
    prometheus = Prometheus([node], scheme="https", tls_config={"ca_file": "tls/ca.pem"}, authorization={"credentials_file": "api-key"})
    prometheus.wait_for("a viewer to see queues", lambda: prometheus.query("pilgrimage_queue_oldest_due_seconds"))
    prometheus.clears("CertificateExpires")
    subject = ["-key", "tls/server-key.pem", "-subj", "/CN=node", "-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"]
    run(["openssl", "req", "-x509", *subject, "-CA", "tls/ca.pem", "-CAkey", "tls/ca-key.pem", "-days", "7", "-out", "short.pem"])
    Path("short.pem").replace("tls/server.pem")
    prometheus.fires("CertificateExpires", setting="tls_cert")


@scenario("soak", "RestorePointTooOld")
def the_object_store_disappears() -> None:
    bucket = Path("bucket").resolve()
    bucket.mkdir(0o700)
    node = Node("one", "--object-store", bucket.as_uri(), "--upload-interval", "2s")
    repeat(lambda: node.post("/v1/topics/orders/publish", "hello"))
    prometheus = Prometheus([node])
    prometheus.clears("RestorePointTooOld")
    with node.paused():
        bucket.rename("unmounted")
        bucket.touch()
    prometheus.fires("RestorePointTooOld")
    with node.paused():
        bucket.unlink()
        Path("unmounted").rename(bucket)
    prometheus.clears("RestorePointTooOld")
