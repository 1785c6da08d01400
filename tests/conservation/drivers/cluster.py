"""One node in the current directory, or three, each in a rack of its own name."""

import re
import shutil
import signal
import threading
from pathlib import Path
from random import Random

import urllib3
from harness import BINARY, ENVIRONMENT, TIMEOUT, Process, free_address, run
from model.queue import FREE_SNOOZES
from model.rules import require

from drivers.disk import SmallDisk
from drivers.http import Http
from drivers.relay import Relay
from drivers.waiting import eventually, expect

# Each start of a node draws one. Under a limit, every request is charged, and queues park other messages.
MEMORY_LIMITS = [[], ["--memory-limit", "192MiB"], ["--memory-limit", "1GiB"]]
ADMIN_PASSWORD = "password of admin"


class Node:
    def __init__(self, name: str, relay: Relay) -> None:
        self.name, self.listen, self.peers, self.kafka = name, free_address(), free_address(), free_address()
        self.url, self.advertised_kafka = f"http://{self.listen}", relay.listen(self.kafka)
        self.http = Http(lambda: [self.url])
        self.running: Process | None = None


class Cluster:
    def __init__(self, size: int, has_store: bool, is_encrypted: bool, tuning: str, has_small_disks: bool) -> None:
        ENVIRONMENT["TEST_TUNING"] = f"{tuning},snoozes={FREE_SNOOZES}"
        self.relay = Relay()
        self.nodes = [Node(name, self.relay) for name in ("one", "two", "three")[:size]]
        self.disks = [SmallDisk(Path(it.name)) for it in self.nodes if has_small_disks]
        self.has_store, self.master_keys = has_store, int(is_encrypted)
        self.key_flags = ["--master-key-file", "master.key"] if is_encrypted else []
        if is_encrypted:
            run([BINARY, "keys", "generate", "master.key"])
        self.auth_flags: list[str] = []
        self.starver: tuple[threading.Thread, threading.Event] | None = None
        self.starvations = 0
        self.random = Random(tuning)
        self.found()

    def urls(self) -> list[str]:
        return [node.url for node in self.nodes if node.running] or [self.nodes[0].url]

    def start(self, node: Node, *extra: str) -> None:
        flags = ["--listen", node.listen, "--peer-listen", node.peers, *self.key_flags, *self.auth_flags, *extra]
        flags += ["--kafka-listen", node.kafka, "--kafka-advertise", node.advertised_kafka]
        flags += self.random.choice(MEMORY_LIMITS)
        if self.has_store:
            Path("bucket").mkdir(0o700, exist_ok=True)
            flags += ["--object-store", Path("bucket").resolve().as_uri(), "--upload-interval", "2s"]
        if len(self.nodes) > 1:
            # The long round trip keeps a busy machine from causing elections of its own.
            flags += ["--round-trip-ms", "800ms", "--rack", node.name, "--kafka-follower-reads", "all"]
        if node is not self.nodes[0]:
            flags += ["--join", self.nodes[0].peers, "--cluster-secret-file", "one/cluster.key"]
        node.running = Process(node.name, [BINARY, "start", "--id", node.name, "--storage", node.name, *flags])

    def found(self, *flags: str) -> None:
        """Starts the first node, and lets the others join it."""
        first = self.nodes[0]
        self.start(first, *flags)
        eventually(lambda: self.check_alive() or expect(first.running.lines(), "a node does not start"))
        self.heal()

    def heal(self) -> None:
        """Starts the nodes that are down, and waits until all replicas are in sync."""
        self.end_starvation()
        for node in self.nodes:
            if not node.running:
                self.start(node)
        eventually(self.expect_whole)

    def require_credentials(self, client: Http) -> None:
        """Restarts the nodes with authentication, and makes `client` the admin."""
        Path("password").write_text(ADMIN_PASSWORD)
        self.auth_flags = ["--auth", "--admin-password-file", "password"]
        self.stop([node for node in self.nodes if node.running], gracefully=False)
        for http in [client, *(node.http for node in self.nodes)]:
            http.credentials = urllib3.make_headers(basic_auth=f"admin:{ADMIN_PASSWORD}")
        self.heal()

    def expect_whole(self) -> None:
        self.check_alive()
        for node in self.nodes:
            node.http.once("GET", "/readyz")
            view = node.http.once("GET", "/v1/cluster")
            active = [it["name"] for it in view["nodes"] if it["status"] == "active" and it["voter"] and it.get("kafka_address")]
            is_degraded = view["moves"] or view["partitions"]["under_replicated"] or view["partitions"]["without_leader"]
            expect(len(active) == len(self.nodes) and not is_degraded, "the cluster does not recover", active, view["moves"], view["findings"])
        # After a restore, topics regain their replicas a few at a time.
        http = self.nodes[0].http
        for topic in filter(None, [http.find("GET", "/v1/topics/__groups"), *http.get("/v1/topics")["topics"]]):
            wanted = len(self.nodes) if topic["auto_replication"] else min(topic["replication_factor"], len(self.nodes))
            expect(wanted == 1 or all(len(it["isr"]) >= wanted for it in http.partitions(topic["name"])), "a topic lacks replicas", topic)

    def await_metadata(self) -> None:
        """Waits until every running node knows the changes that one of them knows now."""

        def applied() -> list[int]:
            return [node.http.get("/v1/cluster")["applied"] for node in self.nodes if node.running]

        if len(self.nodes) > 1:
            newest = max(applied())
            eventually(lambda: expect(min(applied()) >= newest, "a node's metadata stays behind"))

    def await_leader_change(self, topic: str, partition: int, former: Node) -> None:
        """Waits until the partition has another leader, or none."""

        def attempt() -> None:
            state = Http(self.urls).once("GET", f"/v1/topics/{topic}/partitions")["partitions"][partition]
            expect(state.get("leader") != former.name, "a dead node stays the leader", state)

        eventually(attempt)

    def stop(self, nodes: list[Node], gracefully: bool) -> bool:
        """Returns whether all exited with 0."""
        self.end_starvation()
        self.check_alive()
        processes = [node.running.process for node in nodes]
        for node, process in zip(nodes, processes, strict=True):
            node.running = None
            (process.terminate if gracefully else process.kill)()
        return not any([process.wait(TIMEOUT) for process in processes])

    def starve(self, node: Node) -> None:
        """Lets a node run only a fifth of the time, until the cluster is healed or stopped."""
        process, ended = node.running.process, threading.Event()

        def throttle() -> None:
            while not ended.wait(0.05):
                process.send_signal(signal.SIGSTOP)
                ended.wait(0.2)
                process.send_signal(signal.SIGCONT)

        self.starver = threading.Thread(target=throttle, daemon=True), ended
        self.starver[0].start()
        self.starvations += 1

    def end_starvation(self) -> None:
        if self.starver:
            (thread, ended), self.starver = self.starver, None
            ended.set()
            thread.join()

    def rare_paths(self) -> list[str]:
        """Each process of each node has logged the rare paths that it reached."""
        return [path for node in self.nodes for path in re.findall(r"reached the rare path (\w+)", Path(f"{node.name}.log").read_text(errors="replace"))]

    def erase_disks(self) -> None:
        """The directories stay, because they may be mount points."""
        for entry in [it for node in self.nodes for it in Path(node.name).iterdir()]:
            shutil.rmtree(entry) if entry.is_dir() else entry.unlink()

    def check_alive(self) -> None:
        for node in self.nodes:
            if node.running and node.running.process.poll() is not None:
                require(False, "a node stopped by itself", node.name, node.running.process.returncode, node.running.log()[-1000:])
