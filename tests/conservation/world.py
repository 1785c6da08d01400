"""The state of one run: the nodes, their clients and the model."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from itertools import count, cycle
from typing import Any

from drivers.cluster import Cluster
from drivers.descriptions import describe
from drivers.endpoint import Endpoint
from drivers.http import Http, Refused
from drivers.kafka import Kafka
from drivers.sqs import Sqs
from drivers.waiting import eventually, expect
from harness import cleanup
from model.consumer import Consumer, Start
from model.flows import Flows
from model.jobs import Jobs
from model.letters import Letters
from model.log import Log
from model.queue import Queue
from model.records import Position, Record
from model.rules import require

# SQS creates these queues with their topics. The queue `orders` has its topic's name, so SQS reaches it too.
SQS_QUEUES = ["jobs", "jobs.fifo"]
SUBSCRIPTIONS = ["hook", "pager", "archive"]
# Repetitions are weights. Most steps use one topic, so that features meet.
TOPICS = ["orders"] * 10 + SQS_QUEUES
QUEUES = ["orders", "audit"] * 4 + SQS_QUEUES
# Each of these is a topic with a queue of its name. Only their own scripts use them, because every further consumer would slow those down.
BULK, BACKLOG, IDLE = "bulk", "backlog", "idle"
# How far into a list a step picks an item, in percent.
PERCENTS = [0, 15, 30, 50, 70, 85, 95, 99]
STARTS = ["earliest", "earliest", "earliest", "latest", 30, 70, 99]
# In seconds. No run waits for the long delay.
LONG_DELAY = 900


class Skip(Exception):
    """The step does not apply to the current state."""


def pick[T](items: Sequence[T], percent: int) -> T:
    if not items:
        raise Skip
    return items[len(items) * percent // 100]


def start_text(start: Start) -> str:
    return start if isinstance(start, str) else f"timestamp:{start}"


class World:
    def __init__(self, nodes: int = 1, store: bool = False, encrypted: bool = False, tuning: str = "", small_disks: bool = False) -> None:
        self.endpoint = Endpoint()
        cleanup.callback(self.endpoint.close)
        self.cluster = Cluster(nodes, store, encrypted, tuning, small_disks)
        self.http = Http(self.cluster.urls)
        self.sqs = Sqs(self.http)
        self.kafka = Kafka([node.advertised_kafka for node in self.cluster.nodes])
        cleanup.callback(self.kafka.producers.clear)

        self.ids = count(1)
        # The `client.rack` of each Kafka read in turn.
        self.racks = cycle([node.name for node in self.cluster.nodes if nodes > 1] + [""])
        self.logs: dict[str, Log] = {}
        self.groups: dict[str, Consumer] = {}
        # The last page of each member of a group, and the records on it.
        self.pages: dict[str, tuple[Any, list[tuple[Record, Position]]]] = {}
        self.queues: dict[str, Queue] = {}
        self.letters = {name: Letters(self.logs, name) for name in (*QUEUES, BULK, BACKLOG, IDLE)}
        self.jobs = {name: Jobs(self.level()) for name in self.letters}
        self.flows = Flows()
        # The records of each open Kafka transaction, and whether the markers of an ended one may be outstanding.
        self.transactions: dict[str, list[Record]] = {}
        self.awaits_markers = False
        # The request of each producer whose latest action was a commit.
        self.commits: dict[str, bytes] = {}
        self.was_restored = False
        # While `orders` is a mirror: its id, and the end that its appends have been acknowledged up to.
        self.mirror_id: str | None = None
        self.mirror_end = 0
        # The acknowledged writes that a client may retry, each with its records.
        self.retries: list[tuple[list[Record], Callable[[], None]]] = []
        # Waits for the writer that runs beside the current step. With False, its acknowledgements do not count.
        self.writer: Callable[[bool], None] | None = None

    def log(self, topic: str) -> Log:
        if topic not in self.logs:
            raise Skip
        return self.logs[topic]

    def queue(self, name: str) -> Queue:
        if name not in self.queues:
            raise Skip
        return self.queues[name]

    def level(self) -> int:
        return self.http.get("/v1/cluster/level")["level"]

    def consumers(self) -> list[Consumer]:
        return [*self.groups.values(), *self.queues.values()]

    @staticmethod
    def path(queue: str) -> str:
        return f"/v1/{'subscriptions' if queue in SUBSCRIPTIONS else 'queues'}/{queue}"

    def start(self, topic: str, choice: str | int) -> Start:
        """Turns one of `STARTS` into a start position. A number picks a record's timestamp."""
        self.await_markers()
        if isinstance(choice, str):
            return choice
        return pick([it.timestamp for it in self.log(topic) if it.timestamp] or ["earliest"], choice)

    def join_writer(self, counts: bool = True) -> None:
        if writer := self.writer:
            self.writer = None
            writer(counts)

    def await_markers(self) -> None:
        """As in Kafka, a commit returns before readers see it. Only the steps that depend on it wait."""

        def attempt() -> None:
            listed = self.http.once("GET", "/v1/kafka/transactions")
            ending = [it for it in listed["transactions"] if it["state"] != "open" or it["id"] not in self.transactions]
            expect(not ending and not listed["incomplete"], "a transaction does not end", listed)

        if self.awaits_markers:
            eventually(attempt)
            self.awaits_markers = False

    def descriptions(self) -> dict[tuple[str, str], Any]:
        self.cluster.await_metadata()
        return describe(self.http, [it for it in self.queues if it not in SUBSCRIPTIONS])

    def require_unchanged(self, before: dict[tuple[str, str], Any], refusal: object) -> None:
        after = self.descriptions()
        changed = {it: (before.get(it), after.get(it)) for it in before | after if before.get(it) != after.get(it)}
        require(not changed, "a refused call changed a description", refusal, changed)

    @contextmanager
    def unchanged_if_refused(self) -> Iterator[None]:
        """An attempt with an unknown outcome may have had its effect, although its retry is refused."""
        before, unknown = self.descriptions(), self.http.unknown_outcomes
        try:
            yield
        except Refused as refusal:
            if self.http.unknown_outcomes == unknown:
                self.require_unchanged(before, refusal)
            raise

    def update_model(self) -> None:
        """Runs after every step."""
        for part in [*self.logs.values(), *self.consumers()]:
            part.apply_rules()
        for _ in range(len(self.endpoint.pushes)):
            push = self.endpoint.pushes.popleft()
            subscription, record = self.queues[push.subscription], self.logs[push.seen.topic].identify(push.seen)
            self.letters[push.subscription].origins.setdefault(record, set()).add(push.seen.position)
            # A deleted subscription had another URL.
            if push.url.startswith(subscription.settings["url"]):
                subscription.check_id(record, push.id)
                subscription.pushed(push.seen, push.is_accepted, push.sent_at, push.received_at)
