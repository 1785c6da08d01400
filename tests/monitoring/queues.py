"""Queues whose jobs do not run."""

from functools import partial
from pathlib import Path
from urllib.parse import urlsplit
from urllib.request import ProxyHandler, Request, build_opener

import yaml
from dashboard import every_query_returns_data
from harness import PASSWORD, ROOT, TIMEOUT, Node, equal, wait_for
from prometheus import Prometheus, await_metric
from restarts import restart, restart_with_clock
from scenarios import scenario
from traffic import acquire, healthy_traffic, put, repeat

# For each cause, its alert and the settings of a queue that is named after it.
CAUSES: dict[str, tuple[str, dict[str, object]]] = {
    "no_worker": ("QueueHasNoWorker", {"lock": "1s"}),
    "too_few_workers": ("QueueHasTooFewWorkers", {}),
    "paused": ("QueuePaused", {}),
    "concurrency": ("QueueAtLimit", {"concurrency": 1}),
    "rate": ("QueueAtLimit", {"rate": "1/1h"}),
    "max_in_flight": ("QueueAtLimit", {"max_in_flight": 1}),
    "key_concurrency": ("QueueKeysHeldBack", {"key_concurrency": 1}),
    "key_rate": ("QueueKeysHeldBack", {"key_rate": "1/1h"}),
    "key_order": ("QueueKeysHeldBack", {"key_ordered": True}),
}


def hold_queues_back(node: Node) -> None:
    for cause, (_, settings) in CAUSES.items():
        put(node, f"/v1/queues/{cause}", **{"lock": "1h"} | settings)
        node.append(cause, [{"key": "ada", "value": it} for it in range(5)])
    node.post("/v1/queues/paused/pause")
    # An hour later, the jobs are older than the thresholds in the rules.
    restart_with_clock(node, "+1h")
    for cause in CAUSES:
        worker = partial(acquire, node, cause, wait="2s")
        if cause in ("no_worker", "too_few_workers"):
            wait_for("the only job that this worker takes", worker)
        else:
            repeat(worker, 0.05)


@scenario("gate", "QueueHasDeadLetters", *(alert for alert, _ in CAUSES.values()))
def each_queue_raises_only_its_own_cause_and_the_dashboard_has_data() -> None:
    node = Node("one", "--memory-limit", "1GiB")
    hold_queues_back(node)
    node.append("rejected", [{"value": "bad"}])
    tokens = wait_for("a job", lambda: acquire(node, "rejected", lock="1h"))
    node.post("/v1/queues/rejected/acknowledge", {"reject": [{"token": it} for it in tokens]})
    healthy_traffic(node)
    # The rules remember a cause for a minute, so Prometheus starts once the queues have their final ones.
    for cause in CAUSES:
        await_metric(node, f'pilgrimage_queue_held_back{{queue="{cause}",cause="{cause}"}} 1')
    prometheus = Prometheus([node])

    expected = {(alert, cause) for cause, (alert, _) in CAUSES.items()} | {("QueueHasDeadLetters", "rejected")}
    for alert, queue in sorted(expected):
        prometheus.fires(alert, queue=queue)

    def raised() -> set[tuple[str, str]]:
        return {(it["labels"]["alertname"], it["labels"]["queue"]) for it in prometheus.alerts() if "queue" in it["labels"]}

    prometheus.wait_for("the queues to have no other alert", lambda: raised() == expected)
    every_query_returns_data(prometheus)

    repeat(lambda: node.post("/v1/queues/no_worker/acknowledge", {"accept": acquire(node, "no_worker", max=100, lock="1m")}))
    node.post("/v1/queues/rejected/redrive", {})
    prometheus.wait_for("the remedies to work", lambda: raised() & expected == {it for it in expected if it[1] not in ("no_worker", "rejected")})


@scenario("gate")
def keda_starts_no_pods_for_jobs_that_cannot_run() -> None:
    objects = yaml.safe_load_all((ROOT / "packaging/keda.yaml").read_text())
    trigger = next(it for it in objects if it["metadata"]["name"] == "mailer")["spec"]["triggers"][0]["metadata"]
    node = Node()

    def value() -> int:
        return node.get(urlsplit(trigger["url"]).path)[trigger["valueLocation"]]

    equal(value(), 0)
    put(node, "/v1/queues/mails")
    node.produce("mails", ["hello"] * 100)
    wait_for("all jobs to count", lambda: value() == 100)
    put(node, "/v1/queues/mails", concurrency=2)
    wait_for("two jobs to count", lambda: value() == 2)
    node.post("/v1/queues/mails/pause")
    wait_for("no job to count", lambda: value() == 0)


@scenario("soak", "QueueStuck")
def a_job_keeps_failing() -> None:
    node = Node()
    put(node, "/v1/queues/mails", lock="5s", max_deliveries=1000, backoff="100ms", max_backoff="100ms")
    node.produce("mails", ["poison"])
    repeat(lambda: node.post("/v1/queues/mails/acknowledge", {"release": [{"token": it} for it in acquire(node, "mails", wait="1s")]}))
    Prometheus([node]).fires("QueueStuck", queue="mails")


@scenario("soak", "QueueWorkersRefused")
def a_worker_is_beyond_its_quota() -> None:
    Path("password").write_text(PASSWORD)
    node = Node("one", "--auth", "--admin-password-file", "password")
    put(node, "/v1/queues/mails", lock="1h")
    node.append("mails", [{"value": "x" * 500_000}] * 2)
    headers = {"authorization": f"Bearer {node.login('worker', 'consumer')[1]}"}
    put(node, "/v1/users/worker", limits={"bytes_per_second": "1KB"})
    restart_with_clock(node, "+1h")
    # Its first job spends the quota of many minutes.
    request = Request(f"{node.url}/v1/queues/mails/acquire", headers=headers, method="POST")
    repeat(lambda: build_opener(ProxyHandler({})).open(request, timeout=TIMEOUT).read())
    await_metric(node, 'pilgrimage_queue_held_back{queue="mails",cause="workers_refused"} 1')
    prometheus = Prometheus([node], basic_auth={"username": "admin", "password": PASSWORD})
    prometheus.fires("QueueWorkersRefused", queue="mails")
    prometheus.clears("QueueHasTooFewWorkers")


@scenario("soak", "QueueFull")
def running_jobs_fill_a_queue() -> None:
    node = Node()
    # A queue has room for 250,000 otherwise.
    restart(node, "env", "TEST_TUNING=interval_ms=1000,queue_messages=100")
    put(node, "/v1/queues/mails")
    node.produce("mails", ["hello"] * 200)
    repeat(lambda: acquire(node, "mails", max=200, lock="1h"))
    Prometheus([node]).fires("QueueFull", queue="mails")
