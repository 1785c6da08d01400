"""The differential test's requests about transactions. As in `scenarios`, Apache Kafka's responses are the expectations."""

from typing import Any

from harness import equal, wait_for
from scenarios import (
    GROUP,
    NOW,
    TOPIC,
    commit,
    committed,
    fetch,
    offsets,
    produce,
    record,
)
from session import Session
from wire import TRANSACTIONAL, batch

CONCURRENT_TRANSACTIONS = 51
MINUTE = 60_000


class Producer:
    """A transactional id. A request is noted only if it has a label, and `more` replaces its fields."""

    def __init__(self, s: Session, name: str, timeout: int = 10 * MINUTE) -> None:
        self.s, self.id, self.timeout, self.number, self.epoch = s, s.prefix + name, timeout, -1, -1
        self.start()

    def request(self, api: str, label: str, fields: dict[str, Any]) -> Any:
        return self.s.check(api, label, **fields) if label else self.s.call(api, **fields)

    def identity(self) -> dict[str, Any]:
        return {"TransactionalId": self.id, "ProducerId": self.number, "ProducerEpoch": self.epoch}

    def start(self, label: str = "", **more: Any) -> None:
        """Retries while an open transaction is aborted, as clients do. The broker chooses by how much the epoch rises."""
        fields = {"TransactionalId": self.id, "TransactionTimeoutMs": self.timeout} | more
        response = wait_for("an epoch", lambda: (it := self.s.call("InitProducerId", **fields))["ErrorCode"] != CONCURRENT_TRANSACTIONS and it, 0.01)
        error, number, epoch = response["ErrorCode"], response["ProducerId"], response["ProducerEpoch"]
        if label:
            self.s.note("InitProducerId", label, {"ErrorCode": error, "SameId": number == self.number, "Raised": epoch > self.epoch})
        if not error:
            self.number, self.epoch, self.sequence = number, epoch, 0

    def add(self, label: str, topics: dict[str, list[int]], **more: Any) -> None:
        fields = self.identity() | {"Topics": [{"Name": name, "Partitions": its} for name, its in topics.items()]} | more
        self.request("AddPartitionsToTxn", label, {"V3AndBelow" + name: value for name, value in fields.items()})

    def send(self, label: str, topic: str, value: bytes = b"value", partition: int = 0, attributes: int = TRANSACTIONAL, **more: Any) -> None:
        who = self.identity() | {"Sequence": 0 if partition else self.sequence} | more
        records = batch(record(value), attributes=attributes, producer=(who["ProducerId"], who["ProducerEpoch"], who["Sequence"]))
        response = self.request("Produce", label, produce(self.s, topic, records, partition) | {"TransactionalId": who["TransactionalId"]})
        if not (more or partition or response["Responses"][0]["PartitionResponses"][0]["ErrorCode"]):
            self.sequence += 1

    def send_without_adding(self, label: str, topic: str, partition: int = 0) -> None:
        """From version 12, Kafka would add the partition itself, and all later responses would differ."""
        if self.s.versions["Produce"] < 12:
            self.send(label, topic, partition=partition)

    def write(self, topic: str, value: bytes = b"value") -> None:
        self.add("", {topic: [0]})
        self.send("", topic, value)

    def add_group(self, label: str, group: str, **more: Any) -> None:
        self.request("AddOffsetsToTxn", label, self.identity() | {"GroupId": group} | more)

    def commit(self, label: str, group: str, topic: str, partition: dict[str, Any] | None = None, **more: Any) -> None:
        topics = [{"Name": topic, "Partitions": [{"CommittedOffset": 1} | (partition or {})]}]
        more["GenerationIdOrMemberEpoch"] = more.pop("GenerationId", -1)
        self.request("TxnOffsetCommit", label, self.identity() | {"GroupId": group, "Topics": topics} | more)

    def end(self, label: str, commits: bool = True, **more: Any) -> None:
        """Waits for the markers, which may follow the response."""
        self.request("EndTxn", label, self.identity() | {"Committed": commits} | more)
        wait_for("the markers", lambda: not self.state().startswith("Prepare"), 0.01)

    def state(self) -> str:
        return self.s.call("DescribeTransactions", TransactionalIds=[self.id])["TransactionStates"][0]["TransactionState"]

    def describe(self, label: str, topic: str) -> None:
        def view(value: Any) -> Any:
            if isinstance(value, dict):
                own = {"OwnId": value["ProducerId"] == self.number, "ProducerEpoch": value["ProducerEpoch"] > 0} if "ProducerId" in value else {}
                return {name: view(it) for name, it in value.items()} | own
            return list(map(view, value)) if isinstance(value, list) else value

        self.s.check("DescribeTransactions", label, view, TransactionalIds=[self.id])
        self.s.check("DescribeProducers", label, view, Topics=[{"Name": topic, "PartitionIndexes": [0]}])

    def try_everything(self, label: str, topic: str, **more: Any) -> None:
        self.add(label, {topic: [0]}, **more)
        self.send(label, topic, **more)
        self.add_group(label, self.id, **more)
        self.commit(label, self.id, topic, **more)
        self.end(label, **more)


def transactional_ids(s: Session) -> None:
    for label, key in {"transactional id": s.prefix + "shop:eu ü", "empty transactional id": ""}.items():
        s.check("FindCoordinator", label, since=1, Key=key, CoordinatorKeys=[key], KeyType=1)
    for label, more in {
        "new transactional id": {},
        "unusual transactional id": {"TransactionalId": s.prefix + "shop:eu/ü *"},
        "long transactional id": {"TransactionalId": s.prefix + "t" * 1000},
        "no timeout": {"TransactionTimeoutMs": 0},
        "negative timeout": {"TransactionTimeoutMs": -1},
        "timeout of an hour": {"TransactionTimeoutMs": 60 * MINUTE},
        "timeout above an hour": {"TransactionTimeoutMs": 60 * MINUTE + 1},
        "new transactional id with an epoch": {"ProducerId": 77, "ProducerEpoch": 5},
        "transactional id without epoch": {"ProducerId": 77},
    }.items():
        s.check("InitProducerId", label, **{"TransactionalId": s.prefix + label, "TransactionTimeoutMs": MINUTE} | more)
    topic, producer = s.topic("topic"), Producer(s, "known")
    producer.start("known transactional id")
    if s.versions["InitProducerId"] >= 3:
        producer.start("epoch of a predecessor", **producer.identity() | {"ProducerEpoch": 0})
        before = producer.identity()
        for label, more in {
            "current epoch": {}, "current epoch again": {}, "old epoch": {"ProducerEpoch": 0}, "later epoch": {"ProducerEpoch": 9},
            "other producer": {"ProducerId": producer.number + 10**6},
        }.items():
            producer.start(label, **before | more)
        producer.write(topic)
        producer.start("current epoch in a transaction", **producer.identity())


def transactions(s: Session) -> None:
    topic, absent, producer = s.topic("topic", 2), s.prefix + "absent", Producer(s, "producer")
    producer.describe("new", topic)
    producer.end("commit before the first transaction")
    producer.end("abort before the first transaction", False)
    producer.send_without_adding("before the first transaction", topic)
    producer.add("unknown topic", {topic: [0], absent: [0]})
    producer.add("unknown partition", {topic: [0, 9]})
    producer.describe("after refusals", topic)
    producer.add("ordinary", {topic: [0]})
    producer.add("again", {topic: [0]})
    producer.add("empty", {})
    producer.send("in a transaction", topic)
    producer.send("duplicate in a transaction", topic, Sequence=0)
    producer.send("skipped sequence in a transaction", topic, Sequence=5)
    producer.send_without_adding("partition not added", topic, partition=1)
    producer.describe("ordinary", topic)
    idle = Producer(s, "idle")
    for label, fields in {
        "ordinary": {},
        "by state": {"StateFilters": ["Ongoing", "PrepareEpochFence", "Dead"]},
        "unknown state": {"StateFilters": ["Asleep"]},
        "by producer": {"ProducerIdFilters": [idle.number]},
        "by duration": {"StateFilters": ["Ongoing"], "DurationFilter": 60 * MINUTE},
    }.items():
        s.check("ListTransactions", label, s.own("TransactionStates", "TransactionalId"), **fields)
    for label, names in {"empty": [], "unknown id": [absent], "empty id": [""]}.items():
        s.check("DescribeTransactions", label, TransactionalIds=names)
    for label, names in {"empty": [], "unknown topic": [absent], "unknown partition": [topic]}.items():
        s.check("DescribeProducers", label, Topics=[{"Name": name, "PartitionIndexes": [1, 9]} for name in names])

    s.connection = s.connect("admin")
    producer.end("ordinary")
    producer.end("commit again")
    producer.end("abort after a commit", False)
    producer.send_without_adding("after the commit", topic)
    producer.describe("committed", topic)
    producer.write(topic)
    producer.end("abort", False)
    producer.end("abort again", False)
    producer.end("commit after an abort")
    producer.describe("aborted", topic)
    producer.add("", {topic: [1]})
    producer.end("without records")
    s.check("ListOffsets", "after a transaction without records", **offsets(topic, -1, PartitionIndex=1))

    producer.write(topic)
    producer.send("transactional batch without an id", topic, TransactionalId=None)
    producer.send("plain batch in a transaction", topic, attributes=0, TransactionalId=None)
    s.call("DeleteTopics", TopicNames=[topic], Topics=[{"Name": topic}], TimeoutMs=30000)
    producer.end("deleted topic")
    idle.send("implicit start of a transaction", s.topic("implicit"))


def fencing(s: Session) -> None:
    topic, producer = s.topic("topic", 2), Producer(s, "producer")
    producer.add("", {topic: [0]})
    for label, more in {
        "unknown transactional id": {"TransactionalId": s.prefix + "absent"},
        "empty transactional id": {"TransactionalId": ""},
        "other producer": {"ProducerId": producer.number + 10**6},
        "later producer epoch": {"ProducerEpoch": 9},
    }.items():
        producer.try_everything(label, topic, **more)
    producer.write(topic)
    producer.start("successor in a transaction")
    producer.describe("fenced", topic)
    producer.try_everything("fenced producer", topic, ProducerEpoch=0)
    producer.send("fenced producer in a new partition", topic, partition=1, ProducerEpoch=0)
    producer.end("abort of a fenced producer", False, ProducerEpoch=0)
    producer.add("successor", {topic: [0]})
    producer.send("successor not at sequence 0", topic, Sequence=3)
    producer.send("successor", topic)
    producer.end("successor")

    # It sends no record, which might arrive before or after the timeout.
    topic, slow = s.topic("slow"), Producer(s, "slow", timeout=100)
    slow.add("", {topic: [0]})
    wait_for("the timeout", lambda: slow.state() == "CompleteAbort")
    slow.try_everything("timed out", topic)
    slow.end("abort after the timeout", False)
    slow.start("after the timeout", **slow.identity())


def isolation(s: Session) -> None:
    topic, first, second = s.topic("topic"), Producer(s, "first"), Producer(s, "second")

    def by_value(response: Any) -> Any:
        """Names each record, so that an accepted difference can say which may be missing."""
        for it in response["Responses"][0]["Partitions"][0]["Records"] or []:
            it["Name"] = f"{it['Content'][2].decode() if 'Content' in it else 'marker'} at {it['Offset']}"
        return response

    def read(label: str, offset: int = 0) -> None:
        for level, name in enumerate(("read_uncommitted", "read_committed")):
            s.check("Fetch", f"{name} {label}", by_value, **fetch(s, topic, offset), IsolationLevel=level)
            s.check("ListOffsets", f"{name} {label}", since=2, **offsets(topic, -1), IsolationLevel=level)

    first.write(topic, b"committed")
    first.end("")
    read("after a commit")
    s.check("ListOffsets", "time of a marker", lambda it: {"Offset": it["Topics"][0]["Partitions"][0]["Offset"]}, **offsets(topic, NOW + 1))
    first.write(topic, b"aborted")
    second.write(topic, b"later")
    second.end("")
    read("while open")
    read("while open, past the stable offset", 3)
    first.end("", False)
    read("after an abort")
    s.call("Produce", **produce(s, topic, batch(record(b"plain"))))
    read("after a plain record", 2)


def pending_offsets(s: Session) -> None:
    topic, group, producer = s.topic("topic", 2), s.prefix + "shop:eu ü", Producer(s, "producer")
    s.call("Produce", **produce(s, topic, batch(*[record()] * 5)))

    def read(label: str) -> None:
        s.check("OffsetFetch", label, **committed(s, group, topic))
        s.check("OffsetFetch", f"{label}, stable", since=7, **committed(s, group, topic), RequireStable=True)
        s.check("OffsetFetch", f"{label}, all stable", since=7, **committed(s, group, None), RequireStable=True)

    producer.commit("group not added", group, topic)
    producer.add_group("ordinary", group)
    producer.add_group("again", group)
    producer.commit("ordinary", group, topic, {"CommittedMetadata": "note", "CommittedLeaderEpoch": 0})
    producer.commit("empty", group, topic, Topics=[])
    producer.commit("unknown topic", group, s.prefix + "absent")
    producer.commit("unknown partition", group, topic, {"PartitionIndex": 9})
    producer.commit("large metadata", group, topic, {"CommittedMetadata": "m" * 4097})
    producer.describe("with offsets", topic)
    read("first pending")
    producer.end("with offsets")
    read("committed in a transaction")
    producer.commit("after the commit", group, topic)
    producer.add_group("", group)
    producer.commit("", group, topic, {"CommittedOffset": 2})
    read("pending")
    producer.end("", False)
    read("aborted")
    producer.add_group("", group)
    producer.commit("", group, topic, {"CommittedOffset": 3})
    s.check("OffsetCommit", "while pending", **commit(s, group, topic, 4))
    producer.end("")
    read("overtaken by a plain commit")
    producer.add_group("", group)
    producer.commit("", group, topic)
    s.check("OffsetDelete", "while pending", GroupId=group, Topics=[{"Name": topic, "Partitions": [{}]}])
    s.check("DeleteGroups", "while pending", GroupsNames=[group])
    producer.add_group("empty id", "")
    producer.end("", False)


def offsets_of_members(s: Session) -> None:
    topic, classic, modern, absent, producer = s.topic("topic"), *(s.prefix + it for it in ("classic", "modern", "absent")), Producer(s, "producer")
    join = {"GroupId": classic, "SessionTimeoutMs": MINUTE, "RebalanceTimeoutMs": MINUTE, "ProtocolType": "consumer"}
    join["Protocols"] = [{"Name": "range", "Metadata": bytes(10)}]
    joined = s.connection.call("JoinGroup", 5, **join, GroupInstanceId="host")
    member = {"MemberId": joined["MemberId"], "GenerationId": joined["GenerationId"]}
    epoch = s.call("ConsumerGroupHeartbeat", GroupId=modern, MemberId="first", RebalanceTimeoutMs=MINUTE, SubscribedTopicNames=[topic], TopicPartitions=[])
    for group in (classic, modern, absent):
        producer.add_group("", group)
    producer.commit("before the assignment", classic, topic, **member)
    s.call("SyncGroup", GroupId=classic, **member, ProtocolType="consumer", ProtocolName="range")
    for name, group, who in (("classic", classic, member), ("consumer", modern, {"MemberId": "first", "GenerationId": epoch["MemberEpoch"]})):
        for label, more in {
            "member": who, "outsider": {}, "unknown member": who | {"MemberId": "stranger"},
            "old generation": who | {"GenerationId": 0}, "later generation": who | {"GenerationId": 9},
        }.items():
            producer.commit(f"{label} of a {name} group", group, topic, **more)
    producer.commit("fenced instance", classic, topic, **member | {"MemberId": "stranger", "GroupInstanceId": "host"})
    producer.commit("member of an unknown group", absent, topic, **member)
    s.connect("admin").send("JoinGroup", 3, join)
    wait_for("the rebalance", lambda: s.call("Heartbeat", GroupId=classic, **member)["ErrorCode"])
    producer.commit("rebalancing", classic, topic, **member)
    producer.end("")


def rights_on_transactions(s: Session) -> None:
    topic, secret, producer, admin, shop = s.topic("topic"), s.topic("secret"), Producer(s, "shop:eu"), s.connection, s.connect("shop")
    TRANSACTION, (LITERAL, PREFIXED), (READ, WRITE, DESCRIBE) = 5, (3, 4), (3, 4, 8)
    for label, kind, name, pattern, operation in (
        ("another id", TRANSACTION, s.prefix + "other", LITERAL, WRITE),
        ("describe the id", TRANSACTION, producer.id, LITERAL, DESCRIBE),
        ("write the id", TRANSACTION, s.prefix + "shop:", PREFIXED, WRITE),
        ("write the topic", TOPIC, topic, LITERAL, WRITE),
        ("read the group", GROUP, producer.id, LITERAL, READ),
        ("read the topic", TOPIC, topic, LITERAL, READ),
    ):
        acl = {"ResourceType": kind, "ResourceName": name, "ResourcePatternType": pattern, "Operation": operation}
        equal(s.call("CreateAcls", Creations=[acl | {"Principal": "User:shop", "Host": "*", "PermissionType": 3}])["Results"][0]["ErrorCode"], 0)
        s.connection, label = shop, f"right to {label}"
        s.check("FindCoordinator", label, since=1, Key=producer.id, CoordinatorKeys=[producer.id], KeyType=1)
        producer.start(label)
        producer.add(f"{label}, and a secret topic", {topic: [0], secret: [0]})
        producer.try_everything(label, topic)
        producer.describe(label, topic)
        s.check("ListTransactions", label, s.own("TransactionStates", "TransactionalId"))
        s.connection = admin
    producer.start()
    producer.add("", {topic: [0], secret: [0]})
    s.connection = shop
    producer.describe("with a secret topic", secret)
    producer.end("of another user", False)
    s.connection = admin
    everything = {"ResourceTypeFilter": 1, "PatternTypeFilter": 1, "Operation": 1, "PermissionType": 1}
    s.check("DescribeAcls", "transactional ids", **everything | {"ResourceTypeFilter": TRANSACTION})
    s.check("DeleteAcls", "transactional ids", Filters=[everything | {"ResourceTypeFilter": TRANSACTION}])
    s.call("DeleteAcls", Filters=[everything])


TRANSACTION_SCENARIOS = (transactional_ids, transactions, fencing, isolation, pending_offsets, offsets_of_members, rights_on_transactions)
