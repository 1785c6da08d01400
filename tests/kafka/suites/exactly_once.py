"""Applications that copy inputs to the topic `results`. Each input must have one result, while nodes and workers are killed and paused."""

import shutil
import signal
import threading
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path

from drivers import (
    Settings,
    Transactor,
    catches_up,
    connect_workers,
    coordinator,
    producer,
    script,
    words,
)
from harness import (
    BINARY,
    Cluster,
    Node,
    Process,
    cleanup,
    equal,
    free_address,
    http,
    java,
    main,
    numbered,
    run,
    wait_for,
)

# Short, because the work of a paused worker waits for both.
TIMEOUTS: Settings = {"session.timeout.ms": 10_000, "heartbeat.interval.ms": 1000, "transaction.timeout.ms": 10_000}


class Trial:
    """Three nodes, and a steady flow of inputs. By default, an idempotent producer sends them to the topic `inputs`."""

    def __init__(self, send: Callable[[Sequence[str]], object] | None = None) -> None:
        self.cluster, self.sent, self.ended = Cluster(), 0, threading.Event()
        self.workers: list[Process] = []
        self.supervise: Callable[[], None] = lambda: None
        for topic in ("inputs", "results"):
            self.cluster.node.create(topic, 3)
        self.feeder = threading.Thread(target=self.feed, args=[send or producer("franz-go", self.cluster.address, "inputs").send])
        self.feeder.start()
        cleanup.callback(self.stop_feeding)

    def feed(self, send: Callable[[Sequence[str]], object]) -> None:
        while not self.ended.wait(0.2):
            send(numbered(self.sent, self.sent + 4))
            self.sent += 4

    def stop_feeding(self) -> None:
        self.ended.set()
        self.feeder.join()

    def progresses(self, when: str, ahead: int = 12) -> None:
        """Waits for the results of all inputs so far, and of some that are yet to be sent."""
        expected = set(map(str.upper, numbered(0, self.sent + ahead)))

        def arrived() -> bool:
            for worker in self.workers:
                worker.lines()
            self.supervise()
            results = Counter(self.cluster.node.values("results"))
            equal({value: count for value, count in results.items() if count > 1}, {})
            return expected <= results.keys()

        wait_for(f"{len(expected)} results {when}", arrived, 0.5)

    def disturb_nodes(self, transactional_id: str | None = None) -> None:
        """Kills the coordinator of the id and pauses that of the group. Where the application chooses its ids, each node is killed in turn."""
        self.progresses("at the start")
        for node in [coordinator(self.cluster, transactional_id, is_transaction=True)] if transactional_id else list(self.cluster.nodes):
            with self.cluster.killed(node):
                self.progresses(f"without node {node.name}")
        self.cluster.pause_until_replaced(coordinator(self.cluster, "workers"))
        self.progresses("after the pause of a node")

    def restart(self, worker: Process) -> None:
        worker.kill()
        worker.start()
        self.progresses("after the kill of a worker")

    def pause(self, worker: Process) -> None:
        with worker.paused():
            self.progresses("while a worker is paused")
        self.progresses("after the pause of a worker")

    def finish(self) -> None:
        self.stop_feeding()
        self.progresses("at the end", ahead=0)
        # An open transaction could still hide a duplicate, but it would hide these records too.
        node = self.cluster.node
        node.append("results", [{"partition": it, "value": "end"} for it in range(3)])
        wait_for("all transactions to end", lambda: len({it["partition"] for it in node.records("results") if it["value"] == "end"}) == 3)
        results = wait_for("the results", lambda: node.values("results"))
        equal(sorted(it for it in results if it != "end"), [it.upper() for it in numbered(0, self.sent)])


def pipeline() -> None:
    trial = Trial()
    settings = TIMEOUTS | {"group.id": "workers", "session.timeout.ms": 6000, "reconnect.backoff.max.ms": 1000}
    for name in ("first", "second"):
        trial.workers.append(Process(name, [*script("pipeline.py"), *words(trial.cluster.address, settings | {"transactional.id": name})]))
    first, second = trial.workers

    def stop_before_a_commit(worker: Process) -> int:
        wait_for("a commit", lambda: "committed" in worker.lines())
        worker.process.send_signal(signal.SIGUSR1)
        worker.wait_for("the worker to stop", lambda: "(stopped)" in Path(f"/proc/{worker.process.pid}/status").read_text())
        return len(worker.lines())

    trial.disturb_nodes("first")
    # The successor of the first worker aborts its transaction, and that of the second times out.
    stop_before_a_commit(first)
    trial.restart(first)
    printed = stop_before_a_commit(second)
    trial.pause(second)
    wait_for("the paused worker to work again", lambda: "committed" in second.lines()[printed:])
    equal(second.lines()[printed], "failed")
    trial.finish()
    catches_up(trial.cluster.node, "workers")


def share_a_group(program: str, settings: Callable[[str], Settings], at_work: str) -> Trial:
    trial = Trial()
    trial.workers = [Process(it, java(program, *words(trial.cluster.address, TIMEOUTS | settings(it)), log="info")) for it in ("first", "second")]
    first, second = trial.workers
    wait_for("both workers", lambda: at_work in first.lines() and at_work in second.lines())
    trial.disturb_nodes()
    trial.restart(first)
    printed = len(second.lines())
    trial.pause(second)
    wait_for("the paused worker to work again", lambda: at_work in second.lines()[printed:])
    trial.finish()
    catches_up(trial.cluster.node, "workers")
    return trial


def streams() -> None:
    trial = share_a_group("Tally", lambda name: {"application.id": "workers", "state.dir": name}, "RUNNING")
    counts = sorted((it["value"][-1], int(it["key"])) for it in trial.cluster.node.records("results") if it["value"] != "end")
    equal(counts, sorted((str(number % 10), number // 10 + 1) for number in range(trial.sent)))


def spring() -> None:
    # Spring repeats a batch whose commit it gave up waiting for, although that commit may succeed.
    share_a_group("Relay", lambda name: {"group.id": "workers", "transactional.id": name, "max.block.ms": 600_000}, "rolling back")


def connect() -> None:
    source = cleanup.enter_context(open("source.txt", "w", buffering=1))
    trial = Trial(lambda lines: source.writelines(f"{line.upper()}\n" for line in lines))
    workers = connect_workers(trial.cluster.address, {"exactly.once.source.support": "enabled"})
    trial.workers, url = list(workers.values()), next(iter(workers))
    config = {"connector.class": "FileStreamSource", "file": source.name, "topic": "results", "exactly.once.support": "required"}
    wait_for("the connector", lambda: http("PUT", f"{url}/connectors/source/config", config))

    def tasks(state: str) -> list[str]:
        return [f"http://{it['worker_id']}" for it in http("GET", f"{url}/connectors/source/status")["tasks"] if it["state"] == state]

    def restart_a_failed_task() -> None:
        """Connect leaves this to its operator."""
        if tasks("FAILED"):
            http("POST", f"{url}/connectors/source/tasks/0/restart")

    trial.supervise = restart_a_failed_task
    trial.disturb_nodes("workers-source-0")
    for disturb in (trial.restart, trial.pause):
        for address in workers:
            wait_for("both workers", partial(http, "GET", f"{address}/health"))
        (busy,) = wait_for("the task", lambda: tasks("RUNNING"))
        (url,) = workers.keys() - {busy}
        disturb(workers[busy])
    wait_for("the paused worker", lambda: http("GET", f"{busy}/health"))
    trial.finish()


def flink_job(naming: str, address: str, more: Settings | None = None) -> tuple[Process, str]:
    """Also returns the URL of Flink's REST API."""
    settings: Settings = {
        "execution.checkpointing.interval": "1s",
        "execution.checkpointing.externalized-checkpoint-retention": "RETAIN_ON_CANCELLATION",
        "restart-strategy.exponential-delay.max-backoff": "2s",
        "heartbeat.interval": "1s",
        "heartbeat.timeout": "10s",
    }
    hosts = ("rest.address", "rest.bind-address", "jobmanager.rpc.address", "jobmanager.bind-host", "taskmanager.host", "taskmanager.bind-host")
    settings |= dict.fromkeys(hosts, "127.0.0.1") | {name: free_address().split(":")[1] for name in ("rest.bind-port", "blob.server.port")}
    job = Process("job", java("Job", naming, *words(address, settings | (more or {})), jars="flink", log="info"))
    return job, f"http://127.0.0.1:{settings['rest.bind-port']}"


def flink(naming: str) -> None:
    trial = Trial()
    job, _ = flink_job(naming, trial.cluster.address)
    trial.workers = [job]
    trial.disturb_nodes()
    for _ in range(2):
        trial.restart(job)
        equal(job.lines(), ["recovering"])
    # No other worker takes over. The pause outlasts the timeout of Flink's heartbeats.
    with job.paused():
        backlog = trial.sent + 300
        wait_for("a backlog", lambda: trial.sent >= backlog)
    trial.progresses("after the pause of the job")
    trial.finish()


def flink_restores(naming: str) -> None:
    """Stops with a savepoint, and resumes after a restore: first from the bucket, then from a backup."""
    Path("bucket").mkdir(0o700)
    store = f"--object-store={Path('bucket').resolve().as_uri()}"
    node, sent = Node("one", store), []
    for topic in ("inputs", "results"):
        node.create(topic)

    def copy(value: str) -> None:
        sent.append(value)
        node.produce("inputs", [value])
        end = node.partitions("results")[0]["log_end"]
        # Without checkpoints, the savepoint has a commit to repeat.
        settings = {"execution.checkpointing.interval": "1h", "execution.checkpointing.min-pause": "1h", "heartbeat.timeout": "3min"}
        job, url = flink_job(naming, node.address, settings | {"restart-strategy.type": "none"})
        job.wait_for("the result", lambda: node.partitions("results")[0]["log_end"] > end)
        url += "/jobs/" + http("GET", f"{url}/jobs")["jobs"][0]["id"]
        job.wait_for("all tasks", lambda: all(it["tasks"]["RUNNING"] == it["parallelism"] for it in http("GET", url)["vertices"]))
        http("POST", f"{url}/stop", {"targetDirectory": Path("checkpoints").resolve().as_uri()})
        job.wait_for("the commit", lambda: value in node.values("results"))
        job.kill()
        equal(node.values("results"), sent)

    copy("FIRST")
    node.process.terminate()
    equal(node.process.wait(), 0)
    shutil.rmtree(node.name)
    node.command = [*node.command, "--restore"]
    node.start()
    copy("SECOND")
    node.cli("backup", "backup")
    node.kill()
    run([BINARY, "restore", "backup", "--storage", "two"])
    node = Node("two")
    copy("THIRD")
    assert "from before a restore" in node.log()


def flink_starts_behind_an_open_transaction() -> None:
    node = Node()
    node.create("results")
    node.produce("inputs", ["old"])
    writer = Transactor("confluent-kafka", node.address, topic="inputs")
    writer.do("init", "begin", "send 0 open")
    since = node.records("inputs")[0]["timestamp"] + 600_000
    node.append("inputs", [{"value": "behind", "timestamp": since}])
    job, _ = flink_job("INCREMENTING", node.address, {"since": since})
    job.wait_for("the start offset", lambda: "Seeking to offset" in job.log())
    writer.do("commit", "begin", "send 0 last", "commit")
    job.wait_for("the results", lambda: "LAST" in node.values("results"))
    equal(node.values("results"), ["BEHIND", "LAST"])


flink_cases = {"flink.since": flink_starts_behind_an_open_transaction}
for strategy in ("incrementing", "pooling"):
    flink_cases[f"flink.{strategy}"] = partial(flink, strategy.upper())
    flink_cases[f"flink.restores.{strategy}"] = partial(flink_restores, strategy.upper())
main(pipeline, streams, spring, connect, **flink_cases)
