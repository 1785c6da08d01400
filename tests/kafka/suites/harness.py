"""Nodes, Apache Kafka and client programs, which all end with the case that started them. See `run`."""

import base64
import functools
import json
import os
import random
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import time
import traceback
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

Command = Sequence[object]

ROOT = Path(__file__).resolve().parents[3]
BINARY = Path(os.environ["PILGRIMAGE_BIN"]).resolve()
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith("PILGRIMAGE_")}
ENVIRONMENT |= {"PILGRIMAGE_CONFIG_DIR": "config", "PILGRIMAGE_STATE_DIR": "running", "no_proxy": "*", "NO_PROXY": "*"}
PASSWORD = "the-password-of-admin"
# In seconds. Generous, since machines are shared.
TIMEOUT = int(os.environ.get("CASE_TIMEOUT", 180))
# For a quick start on few cores.
JVM_TUNING = ["-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]

cleanup = ExitStack()


def equal(found: object, expected: object) -> None:
    assert found == expected, f"\n   found {found!r:.2000}\nexpected {expected!r:.2000}"


def wait_for[T](what: str, look: Callable[[], T], interval: float = 0.1) -> T:
    """Polls until `look` returns something true. A failed HTTP request counts as false."""
    deadline, failure = time.monotonic() + TIMEOUT, None
    while time.monotonic() < deadline:
        try:
            if found := look():
                return found
        except OSError as error:
            failure = error
        time.sleep(interval)
    raise AssertionError(f"timed out waiting for {what}") from failure


def free_address() -> str:
    """An address below the ephemeral ports, so that it stays free while its server restarts."""
    first, last = map(int, os.environ.get("CASE_PORTS", "12000-14999").split("-"))
    for port in random.sample(range(first, last + 1), last + 1 - first):
        with suppress(OSError), socket.socket() as probe:
            # The abstract name reserves the port against other suites.
            cleanup.enter_context(socket.socket(socket.AF_UNIX)).bind(f"\0pilgrimage-port-{port}")
            probe.bind(("127.0.0.1", port))
            return f"127.0.0.1:{port}"
    raise AssertionError(f"no free port from {first} to {last}")


def properties(name: str, settings: dict[str, object]) -> str:
    Path(f"{name}.properties").write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    return f"{name}.properties"


@functools.cache
def build(name: str) -> str:
    return subprocess.check_output([ROOT / ".ci/build-kafka-clients", name], text=True).strip()


def java(main_class: str, *arguments: object, jars: str = "apache", log: str = "warn") -> Command:
    options = [*JVM_TUNING, "-XX:-UsePerfData", "-Djava.io.tmpdir=.", "-Dfile.encoding=UTF-8"]
    options += [f"-Dorg.slf4j.simpleLogger.{option}" for option in (f"defaultLogLevel={log}", "showDateTime=true")]
    return ["java", *options, "-cp", build(jars), main_class, *arguments]


def run(command: Command, stdin: str = "", fails: bool = False) -> str:
    """Returns the standard output, and with `fails` also the errors."""
    words = list(map(str, command))
    done = subprocess.run(words, input=stdin, capture_output=True, text=True, env=ENVIRONMENT, timeout=2 * TIMEOUT)
    assert bool(done.returncode) == fails, f"{words} ended with {done.returncode}:\n{done.stdout[-3000:]}{done.stderr[-5000:]}"
    return done.stdout + (done.stderr if fails else "")


def http(method: str, url: str, body: object = None) -> Any:
    headers = {"content-type": "application/json"}
    # A node without authentication ignores it.
    headers["authorization"] = "Basic " + base64.b64encode(f"admin:{PASSWORD}".encode()).decode()
    handlers: list[Any] = [urllib.request.ProxyHandler({})]
    if url.startswith("https:"):
        handlers.append(urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile="tls/ca.pem")))
    request = urllib.request.Request(url, None if body is None else json.dumps(body).encode(), headers, method=method)
    try:
        with urllib.request.build_opener(*handlers).open(request, timeout=TIMEOUT) as response:
            text = response.read().decode()
            return json.loads(text) if text and "json" in response.headers.get_content_type() else text
    except urllib.error.HTTPError as error:
        raise OSError(f"{method} {url}: {error.read().decode()}") from None


class Process:
    """A program in the background, which writes to NAME.out and NAME.log."""

    def __init__(self, name: str, command: Command) -> None:
        self.name, self.command = name, command
        self.start()

    def start(self) -> None:
        with open(f"{self.name}.out", "w") as out, open(f"{self.name}.log", "a") as log:
            self.process = subprocess.Popen(list(map(str, self.command)), stdin=subprocess.PIPE, stdout=out, stderr=log, env=ENVIRONMENT)
        cleanup.callback(self.kill)

    def lines(self) -> list[str]:
        """The complete lines that it has printed. Fails if the program has."""
        assert not self.process.poll(), f"{self.name} ended with {self.process.returncode}:\n{self.log()[-5000:]}"
        return Path(f"{self.name}.out").read_text().split("\n")[:-1]

    def wait_for[T](self, what: str, look: Callable[[], T]) -> T:
        """Gives up as soon as the program fails."""
        return wait_for(what, lambda: self.lines() is not None and look(), 0.3)

    def log(self) -> str:
        return Path(f"{self.name}.log").read_text(errors="replace")

    def send(self, lines: Sequence[str]) -> None:
        self.process.stdin.write("".join(f"{line}\n" for line in lines).encode())
        self.process.stdin.flush()

    def finish(self) -> list[str]:
        """Closes its input, which makes the test programs shut down gracefully."""
        self.process.communicate(timeout=TIMEOUT)
        return self.lines()

    def stop(self) -> None:
        self.process.terminate()
        equal(self.process.wait(TIMEOUT), 0)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()

    @contextmanager
    def paused(self) -> Iterator[None]:
        self.process.send_signal(signal.SIGSTOP)
        yield
        self.process.send_signal(signal.SIGCONT)


class Node(Process):
    def __init__(self, name: str = "one", *flags: str, secure: bool = False) -> None:
        listen, self.peers, self.address = free_address(), free_address(), free_address()
        self.url = f"{'https' if secure else 'http'}://{listen}"
        if secure:
            run([BINARY, "tls", "init"])
            Path("password").write_text(PASSWORD)
            flags += ("--auth", "--admin-password-file", "password", "--tls-cert", "tls/server.pem", "--tls-key", "tls/server-key.pem")
        flags += ("--listen", listen, "--peer-listen", self.peers, "--kafka-listen", self.address)
        super().__init__(name, [BINARY, "start", "--id", name, "--storage", name, *flags])

    def start(self) -> None:
        super().start()
        wait_for(f"node {self.name}", lambda: self.lines() and all(it.get("kafka_address") for it in self.get("/v1/cluster")["nodes"]))

    def get(self, path: str) -> Any:
        return http("GET", self.url + path)

    def post(self, path: str, body: object = None) -> Any:
        return http("POST", self.url + path, body)

    def cli(self, *arguments: object, stdin: str = "") -> str:
        return run([BINARY, "--url", self.url, *arguments], stdin)

    def create(self, topic: str, partitions: int = 1, **settings: object) -> None:
        http("PUT", f"{self.url}/v1/topics/{topic}", {"partitions": partitions} | settings)

    def produce(self, topic: str, values: Sequence[str]) -> None:
        self.cli("produce", topic, stdin="".join(f"{value}\n" for value in values))

    def partitions(self, topic: str) -> list[Any]:
        return self.get(f"/v1/topics/{topic}/partitions")["partitions"]

    def records(self, topic: str) -> list[Any]:
        records, position = [], "earliest"
        while (page := self.get(f"/v1/topics/{topic}/records?limit=10000&from={position}"))["records"]:
            records += page["records"]
            position = page["next"]
        return records

    def values(self, topic: str) -> list[str]:
        return [record["value"] for record in self.records(topic)]

    def append(self, topic: str, records: Sequence[object]) -> None:
        """Retries, so during a fault the records may be stored twice."""
        wait_for("the write", lambda: self.post(f"/v1/topics/{topic}/records", {"records": records}))

    def login(self, user: str, *roles: str) -> tuple[str, str]:
        """Creates a user, and returns the name and the password for SCRAM."""
        http("PUT", f"{self.url}/v1/users/{user}", {"roles": roles})
        key = self.post("/v1/api-keys", {"user": user, "name": "kafka"})
        return key["id"], key["key"]


def scram(name: str, password: str, mechanism: str = "SCRAM-SHA-512") -> dict[str, object]:
    """The Java client's settings for a secure node."""
    return {
        "security.protocol": "SASL_SSL",
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": "tls/ca.pem",
        "sasl.mechanism": mechanism,
        "sasl.jaas.config": f'org.apache.kafka.common.security.scram.ScramLoginModule required username="{name}" password="{password}";',
    }


class Cluster:
    """`nodes` are those that run. `racks` has the racks of nodes by their names."""

    def __init__(self, size: int = 3, flags: Sequence[str] = (), racks: dict[str, str] | None = None) -> None:
        # The long round trip keeps a busy machine from causing elections of its own.
        self.flags, self.racks = ["--round-trip-ms", "800ms", *flags], racks or {}
        self.nodes: list[Node] = []
        for name in ("one", "two", "three")[:size]:
            self.add(name)
        self.address = ",".join(node.address for node in self.nodes)
        wait_for("all voters", lambda: sum(node["voter"] for node in self.node.get("/v1/cluster")["nodes"]) == size)

    @property
    def node(self) -> Node:
        return self.nodes[0]

    def add(self, name: str) -> Node:
        rack = ["--rack", self.racks[name]] if name in self.racks else []
        join = ["--join", self.node.peers, "--cluster-secret-file", "one/cluster.key"] if self.nodes else []
        self.nodes.append(Node(name, *self.flags, *rack, *join))
        return self.nodes[-1]

    def wait_until_in_sync(self) -> None:
        def in_sync() -> bool:
            topics = [it["name"] for it in self.node.get("/v1/topics")["topics"]]
            return all(len(it["isr"]) == len(it["replicas"]) > 1 for name in topics for it in self.node.partitions(name))

        wait_for("all replicas to be in sync", in_sync)

    def named(self, name: str) -> Node:
        return next(node for node in self.nodes if node.name == name)

    def leader(self, topic: str) -> Node:
        return self.named(wait_for("a leader", lambda: self.node.partitions(topic)[0].get("leader")))

    def kill(self, node: Node) -> None:
        node.kill()
        self.nodes.remove(node)

    @contextmanager
    def killed(self, node: Node) -> Iterator[None]:
        self.wait_until_in_sync()
        self.kill(node)
        yield
        node.start()
        self.nodes.append(node)

    def pause_until_replaced(self, node: Node, meanwhile: Callable[[], None] | None = None) -> None:
        """The node wakes up as a deposed leader and coordinator, with requests waiting in its sockets."""
        self.wait_until_in_sync()
        self.nodes.remove(node)
        with node.paused():
            wait_for("new coordinators", lambda: all(it.get("leader") not in (None, node.name) for it in self.node.partitions("__groups")), 0.5)
            if meanwhile:
                meanwhile()
        self.nodes.append(node)


class Kafka(Process):
    """One Apache Kafka broker in KRaft mode."""

    def __init__(self, settings: dict[str, object] | None = None, protocol: str = "PLAINTEXT", name: str = "kafka") -> None:
        self.address, controller = free_address(), free_address()
        required = {
            "node.id": 1,
            "process.roles": "broker,controller",
            "listeners": f"CLIENT://{self.address},CONTROLLER://{controller}",
            "listener.security.protocol.map": f"CLIENT:{protocol},CONTROLLER:PLAINTEXT",
            "inter.broker.listener.name": "CLIENT",
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters": f"1@{controller}",
            "log.dirs": name,
            "log.cleaner.dedupe.buffer.size": 4 << 20,
            "offsets.topic.replication.factor": 1,
            "offsets.topic.num.partitions": 1,
            "transaction.state.log.replication.factor": 1,
            "transaction.state.log.num.partitions": 1,
            "transaction.state.log.min.isr": 1,
            "transaction.abort.timed.out.transaction.cleanup.interval.ms": 500,
            "group.initial.rebalance.delay.ms": 0,
        }
        self.settings = required | (settings or {})
        config = properties(name, self.settings)
        run(java("kafka.tools.StorageTool", "format", "--cluster-id", "PilgrimageTestsKafka0A", "--config", config))
        self.starts = 0
        super().__init__(name, java("kafka.Kafka", config, log="info"))

    def start(self) -> None:
        super().start()
        self.starts += 1
        self.wait_for("Kafka", lambda: self.log().count("Kafka Server started") == self.starts)


def numbered(start: int, end: int) -> list[str]:
    return [f"record-{number:06}" for number in range(start, end)]


def main(*functions: Callable[[], None], **named: Callable[[], None]) -> None:
    """Runs the cases that the command line names, or all, each in a directory of its own. Either part selects a case `a.b`.

    `--list` only prints their names.
    """
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    cases = {function.__name__: function for function in functions} | named
    if sys.argv[1:] == ["--list"]:
        print(*cases, sep="\n")
        return
    chosen = {word: [name for name in cases if word in (name, *name.split("."))] for word in sys.argv[1:] or cases}
    if unknown := [word for word, names in chosen.items() if not names]:
        sys.exit(f"unknown: {', '.join(unknown)}. The cases are: {', '.join(cases)}")
    failed = False
    for name in sum(chosen.values(), []):
        began, directory = time.monotonic(), tempfile.mkdtemp(prefix=f"kafka-{name}-")
        os.chdir(directory)
        try:
            with cleanup:
                cases[name]()
        except Exception:
            failed = True
            traceback.print_exc()
            print(f"{name}: FAILED, and the logs are in {directory}")
        else:
            shutil.rmtree(directory)
            print(f"{name}: passed in {time.monotonic() - began:.0f} s")
    sys.exit(failed)
