"""The requests of the differential test. They state no expectations: Apache Kafka's responses are the expectations."""

import time
from typing import Any

from harness import wait_for
from session import Session, pairs
from wire import batch

NOW = int(time.time()) * 1000
TOPIC, GROUP, CLUSTER, BROKER = 2, 3, 4, 4


def record(value: bytes | None = b"value", key: bytes | None = b"key", headers: Any = (), at: int = NOW) -> Any:
    return at, key, value, headers


def produce(s: Session, topic: str, records: bytes | None, partition: int = 0) -> dict[str, Any]:
    data = {"Name": topic, "TopicId": s.id(topic), "PartitionData": [{"Index": partition, "Records": records}]}
    return {"Acks": -1, "TimeoutMs": 30000, "TopicData": [data]}


def fetch(s: Session, topic: str, offset: int = 0, **more: Any) -> dict[str, Any]:
    return {"Topics": [{"Topic": topic, "TopicId": s.id(topic), "Partitions": [{"FetchOffset": offset, "PartitionMaxBytes": 1 << 23} | more]}]}


def offsets(topic: str, timestamp: int, **more: Any) -> dict[str, Any]:
    return {"ReplicaId": -1, "TimeoutMs": 30000, "Topics": [{"Name": topic, "Partitions": [{"Timestamp": timestamp} | more]}]}


def commit(s: Session, group: str, topic: str, offset: int = 1, **more: Any) -> dict[str, Any]:
    return {"GroupId": group, "Topics": [{"Name": topic, "TopicId": s.id(topic), "Partitions": [{"CommittedOffset": offset} | more]}]}


def committed(s: Session, group: str, topic: str | None, **member: Any) -> dict[str, Any]:
    topics = topic and [{"Name": topic, "PartitionIndexes": [0, 1]}]
    by_id = topic and [topics[0] | {"TopicId": s.id(topic)}]
    return {"GroupId": group, "Topics": topics, "Groups": [{"GroupId": group, "Topics": by_id} | member]}


def cluster(s: Session) -> None:
    for label, name in {"valid name": "test", "empty name": "", "invalid name": "a b"}.items():
        s.check("ApiVersions", label, lambda it: it | {"ApiKeys": []}, ClientSoftwareName=name, ClientSoftwareVersion="1")
    s.check("DescribeCluster", "ordinary")
    s.check("DescribeCluster", "operations", IncludeClusterAuthorizedOperations=True)
    s.check("DescribeCluster", "controllers", EndpointType=2)
    s.check("DescribeCluster", "unknown endpoint", EndpointType=9)
    for label, keys in {"ordinary": ["a"], "several": ["a", "b"], "empty id": [""], "empty": []}.items():
        s.check("FindCoordinator", label, Key="".join(keys), CoordinatorKeys=keys)
    for label, mechanism in {"ordinary": "PLAIN", "empty": "", "unknown": "ROT13"}.items():
        s.note("SaslHandshake", label, s.connect(None).call("SaslHandshake", s.versions["SaslHandshake"], Mechanism=mechanism) | {"Mechanisms": []})
    login = f"\0guest\0{s.passwords['guest']}"
    for label, token in {"ordinary": login, "empty": "", "wrong password": login + "x", "as another user": "admin" + login}.items():
        connection = s.connect(None)
        connection.call("SaslHandshake", 1, Mechanism="PLAIN")
        s.note("SaslAuthenticate", label, connection.call("SaslAuthenticate", s.versions["SaslAuthenticate"], AuthBytes=token))
    s.note("SaslAuthenticate", "twice", s.connect("guest").call("SaslAuthenticate", s.versions["SaslAuthenticate"], AuthBytes=login))
    s.note("Metadata", "before the login", s.connect(None).call("Metadata", s.versions["Metadata"], Topics=[]))


def topics(s: Session) -> None:
    topic, absent = s.prefix + "ordinary", s.prefix + "absent"

    def new(name: str, **more: Any) -> Any:
        return {"Name": s.prefix + name.replace(" ", "-"), "NumPartitions": 2, "ReplicationFactor": 1} | more

    def without_configs(response: Any) -> Any:
        return {"Topics": [it | {"Configs": bool(it.get("Configs"))} for it in response["Topics"]]}

    defaults = {"NumPartitions": -1, "ReplicationFactor": -1}
    for label, more in {
        "ordinary": {},
        "existing": {"Name": topic},
        "defaults": defaults,
        "no partitions": {"NumPartitions": 0},
        "no replicas": {"ReplicationFactor": 0},
        "two replicas": {"ReplicationFactor": 2},
        "three replicas": {"ReplicationFactor": 3},
        "empty name": {"Name": ""},
        "invalid name": {"Name": "a b"},
        "dots": {"Name": ".."},
        "long name": {"Name": "n" * 250},
        "underscores": {"Name": "__" + topic},
        "assigned": defaults | {"Assignments": [{"BrokerIds": [s.broker]}]},
        "assigned and counted": {"Assignments": [{"BrokerIds": [s.broker]}]},
        "unknown broker": defaults | {"Assignments": [{"BrokerIds": [99]}]},
        "unknown config": {"Configs": pairs({"colour": "red"})},
        "invalid config": {"Configs": pairs({"retention.ms": "soon"})},
        "null config": {"Configs": pairs({"retention.ms": None})},
    }.items():
        s.check("CreateTopics", label, without_configs, Topics=[new(label, **more)])
    # Only the node has created this one, which would show in the list of all topics.
    s.call("DeleteTopics", TopicNames=[s.prefix + "two-replicas"], Topics=[{"Name": s.prefix + "two-replicas"}], TimeoutMs=30000)
    s.check("CreateTopics", "empty")
    s.check("CreateTopics", "twice", without_configs, Topics=[new("twice")] * 2)
    s.check("CreateTopics", "validation", without_configs, Topics=[new("absent")], validateOnly=True)

    compacted = s.topic("compacted", 1, {"cleanup.policy": "compact"})
    for label, changes in {
        "ordinary": [{"Name": topic, "Count": 3}],
        "empty": [],
        "same": [{"Name": topic, "Count": 3}],
        "fewer": [{"Name": topic, "Count": 1}],
        "unknown topic": [{"Name": absent, "Count": 3}],
        "unknown broker": [{"Name": topic, "Count": 4, "Assignments": [{"BrokerIds": [99]}]}],
        "twice": [{"Name": compacted, "Count": 4}] * 2,
    }.items():
        s.check("CreatePartitions", label, Topics=changes, TimeoutMs=30000)
    s.check("CreatePartitions", "validation", Topics=[{"Name": topic, "Count": 9}], ValidateOnly=True, TimeoutMs=30000)

    s.check("Metadata", "ordinary", Topics=[{"Name": topic}])
    s.check("Metadata", "all", s.own("Topics", "Name"), Topics=None if s.versions["Metadata"] else [])
    s.check("Metadata", "empty", since=1, Topics=[])
    s.check("Metadata", "twice", Topics=[{"Name": topic}] * 2)
    s.check("Metadata", "unknown topic", since=4, Topics=[{"Name": absent}], AllowAutoTopicCreation=False)
    s.check("Metadata", "invalid name", Topics=[{"Name": "a b"}])
    s.check("Metadata", "offsets topic", Topics=[{"Name": "__consumer_offsets"}])
    s.check("Metadata", "by id", since=12, Topics=[{"TopicId": s.id(topic)}])
    s.check("Metadata", "unknown id", since=12, Topics=[{"TopicId": s.id(absent)}])
    s.check("Metadata", "operations", Topics=[{"Name": topic}], IncludeTopicAuthorizedOperations=True, IncludeClusterAuthorizedOperations=True)
    first_use = [{"Name": s.prefix + "first-use"}]
    wait_for("the topic", lambda: s.call("Metadata", Topics=first_use)["Topics"][0]["Partitions"])
    s.check("Metadata", "first use", Topics=first_use)
    s.check("CreatePartitions", "compacted", Topics=[{"Name": compacted, "Count": 2}], TimeoutMs=30000)

    own = s.call("DescribeLogDirs", Topics=[{"Topic": topic, "Partitions": [0]}])["Results"][0]["LogDir"]
    for label, path in {"ordinary": own, "unknown directory": "/absent"}.items():
        s.check("AlterReplicaLogDirs", label, Dirs=[{"Path": path, "Topics": [{"Name": topic, "Partitions": [0, 9]}]}])
    for label, names in {"ordinary": [topic], "empty": [], "unknown topic": [absent]}.items():
        s.check("DescribeLogDirs", label, Topics=[{"Topic": name, "Partitions": [0, 9]} for name in names])
        s.check("ListPartitionReassignments", label, Topics=[{"Name": name, "PartitionIndexes": [0]} for name in names])
    for label, names in {"ordinary": [topic], "again": [topic], "empty": [], "invalid name": ["a b"], "twice": [s.prefix + "defaults"] * 2}.items():
        s.check("DeleteTopics", label, TopicNames=names, Topics=[{"Name": name} for name in names], TimeoutMs=30000)
    for label in ("by id", "unknown id"):
        s.check("DeleteTopics", label, since=6, Topics=[{"TopicId": s.id(compacted)}], TimeoutMs=30000)


def replicas(s: Session) -> None:
    topic, absent = s.topic("topic"), s.prefix + "absent"
    for label, (name, index, brokers) in {
        "ordinary": (topic, 0, [s.broker]),
        "cancel": (topic, 0, None),
        "no broker": (topic, 0, []),
        "broker twice": (topic, 0, [s.broker] * 2),
        "unknown broker": (topic, 0, [99]),
        "unknown partition": (topic, 9, [s.broker]),
        "unknown topic": (absent, 0, [s.broker]),
    }.items():
        s.check("AlterPartitionReassignments", label, Topics=[{"Name": name, "Partitions": [{"PartitionIndex": index, "Replicas": brokers}]}])
    for label, (name, index) in {"ordinary": (topic, 0), "unknown partition": (topic, 9), "unknown topic": (absent, 0)}.items():
        s.check("ElectLeaders", label, TopicPartitions=[{"Topic": name, "Partitions": [index]}])
    s.check("ElectLeaders", "unclean", since=1, ElectionType=1, TopicPartitions=[{"Topic": topic, "Partitions": [0]}])

    def members(response: Any) -> Any:
        (log,) = response["Topics"][0]["Partitions"]
        return {"ErrorCode": log["ErrorCode"], "Leads": [it["ReplicaId"] for it in log["CurrentVoters"]] == [log["LeaderId"]]}

    for label, name in {"ordinary": "__cluster_metadata", "another topic": topic}.items():
        s.check("DescribeQuorum", label, members, Topics=[{"TopicName": name, "Partitions": [{}]}])


def quotas(s: Session) -> None:
    def alter(label: str, key: str = "producer_byte_rate", kind: str = "user", name: str | None = "shop", value: float = 1e9, **more: Any) -> None:
        entity = [{"EntityType": kind, "EntityName": name}]
        s.check("AlterClientQuotas", label, Entries=[{"Entity": entity, "Ops": [{"Key": key, "Value": value, "Remove": label == "remove"}]}], **more)

    def describe(label: str, kind: str = "user", **more: Any) -> None:
        s.check("DescribeClientQuotas", label, Components=[{"EntityType": kind} | more])

    alter("ordinary")
    describe("ordinary", Match="shop")
    describe("another user", Match="guest")
    describe("default", MatchType=1)
    describe("any user", MatchType=2)
    describe("client ids", "client-id", MatchType=2)
    alter("remove")
    describe("removed", Match="shop")
    for label, more in {
        "client id": {"kind": "client-id"},
        "default user": {"name": None},
        "unknown user": {"name": "absent"},
        "request time": {"key": "request_percentage", "value": 50},
        "unknown key": {"key": "colour"},
        "negative": {"value": -1},
        "fraction": {"value": 1.5},
    }.items():
        alter(label, ValidateOnly=True, **more)
    s.check("DescribeUserScramCredentials", "ordinary", Users=[{"Name": "shop"}])
    s.check("DescribeUserScramCredentials", "all", Users=None)


def configs(s: Session) -> None:
    topic, absent = s.topic("topic", 1, {"retention.ms": "86400000"}), s.prefix + "absent"

    def resource(name: str, **more: Any) -> list[Any]:
        return [{"ResourceType": TOPIC, "ResourceName": name} | more]

    def overrides(_: Any = None) -> Any:
        found = s.call("DescribeConfigs", Resources=resource(topic))["Results"][0]["Configs"]
        return {it["Name"]: it["Value"] for it in found if it["ConfigSource"] == 1}

    def alter(api: str, label: str, resources: list[Any], **more: Any) -> None:
        s.check(api, label, lambda it: {"Responses": [one | {"Then": overrides()} for one in it["Responses"]]}, Resources=resources, **more)

    keys = ["retention.ms", "cleanup.policy", "colour"]
    s.check("DescribeConfigs", "ordinary", Resources=resource(topic, ConfigurationKeys=keys))
    s.check("DescribeConfigs", "synonyms", Resources=resource(topic, ConfigurationKeys=keys[:1]), IncludeSynonyms=True)
    s.check("DescribeConfigs", "defaults", lambda it: {c["Name"]: c["Value"] for c in it["Results"][0]["Configs"]}, Resources=resource(topic))
    s.check("DescribeConfigs", "empty")
    s.check("DescribeConfigs", "unknown topic", Resources=resource(absent))
    s.check("DescribeConfigs", "invalid name", Resources=resource("a b"))
    broker = resource(str(s.broker), ResourceType=BROKER, ConfigurationKeys=["num.partitions", "auto.create.topics.enable"])
    s.check("DescribeConfigs", "broker", lambda it: {c["Name"]: c["Value"] for c in it["Results"][0]["Configs"]}, Resources=broker)
    s.check("DescribeConfigs", "unknown broker", Resources=resource("99", ResourceType=BROKER))
    s.check("DescribeConfigs", "group", Resources=resource("any", ResourceType=32, ConfigurationKeys=["consumer.session.timeout.ms"]))
    for api in ("IncrementalAlterConfigs", "AlterConfigs"):
        change = pairs({"retention.bytes": "1000000000"})
        alter(api, "validation", resource(topic, Configs=pairs({"segment.ms": "900000"})), ValidateOnly=True)
        alter(api, "ordinary", resource(topic, Configs=change))
        alter(api, "empty", [])
        alter(api, "unknown topic", resource(absent, Configs=change))
        alter(api, "key twice", resource(topic, Configs=change * 2))
        alter(api, "null", resource(topic, Configs=pairs({"segment.ms": None})))
        alter(api, "broker", resource("", ResourceType=BROKER, Configs=pairs({"log.retention.ms": "900000"})), ValidateOnly=True)
        alter(api, "no configs", resource(topic))
    for label, operation, name, value in (
        ("append", 2, "cleanup.policy", "compact"),
        ("subtract", 3, "cleanup.policy", "delete"),
        ("delete", 1, "cleanup.policy", None),
        ("append to a number", 2, "retention.ms", "1"),
    ):
        alter("IncrementalAlterConfigs", label, resource(topic, Configs=pairs({name: value}, ConfigOperation=operation)))
    for setting in """
        colour=red retention.ms=soon retention.ms=-2 retention.ms=-1 retention.ms=0 retention.ms=604800000 retention.ms=9223372036854775807
        retention.bytes=-1 retention.bytes=1 segment.bytes=1 segment.bytes=1048576 segment.bytes=2147483647 segment.ms=0 segment.ms=100
        cleanup.policy=compact,delete cleanup.policy=never compression.type=lz4 compression.type=uncompressed compression.type=rar
        max.message.bytes=100 max.message.bytes=1048588 max.message.bytes=52428800 min.insync.replicas=0 min.insync.replicas=2
        delete.retention.ms=0 min.compaction.lag.ms=1000 max.compaction.lag.ms=60000 min.cleanable.dirty.ratio=0.01
        min.cleanable.dirty.ratio=2 flush.ms=1000 flush.ms=soon preallocate=true unclean.leader.election.enable=true
        message.timestamp.type=LogAppendTime message.timestamp.after.max.ms=3600000 message.timestamp.before.max.ms=86400000
        remote.storage.enable=false remote.storage.enable=true local.retention.ms=-2 local.retention.ms=1000 local.retention.ms=-3 compression.zstd.level=5
    """.split():
        alter("AlterConfigs", setting, resource(topic, Configs=pairs(dict([setting.split("=")]))))
    s.check("ListConfigResources", "ordinary", s.own("ConfigResources", "ResourceName"), ResourceTypes=[TOPIC])


def producing(s: Session) -> None:
    plain, limit = batch(record()), {"max.message.bytes": "100000"}
    for label, (records, *settings) in {
        "ordinary": [batch(record(), record(headers=[(b"a", b"1"), (b"a", b"\xff"), (b"b", None), (b"c", b"")]))],
        "null and empty": [batch(record(None, None), record(b"", b""))],
        "gzip": [batch(record(), record(), attributes=1)],
        "many headers": [batch(record(headers=[(b"h%d" % it, b"v") for it in range(300)]))],
        "large header": [batch(record(headers=[(b"trace", b"x" * 70000)]))],
        "empty header name": [batch(record(headers=[(b"", b"v")]))],
        "long header name": [batch(record(headers=[(b"n" * 1000, b"v")]))],
        "header deliver-at": [batch(record(headers=[(b"deliver-at", b"front door")]))],
        "header content-type": [batch(record(b"{", headers=[(b"content-type", b"application/json")]))],
        "header like a null": [batch(record(headers=[(b"a;null", b"")]))],
        "large key": [batch(record(key=b"k" * 70000))],
        "no timestamp": [batch(record(at=-1))],
        "timestamp of tomorrow": [batch(record(at=NOW + 86400000))],
        "timestamp in microseconds": [batch(record(at=NOW * 1000))],
        "append time": [plain, {"message.timestamp.type": "LogAppendTime"}],
        "compacted without key": [batch(record(), record(key=None)), {"cleanup.policy": "compact"}],
        "large record": [batch(record(b"x" * 100001)), limit],
        "large batch": [batch(*[record(b"x" * 60000)] * 2), limit],
        "small when compressed": [batch(record(b"x" * 200000), attributes=1), limit],
    }.items():
        topic = s.topic(label.replace(" ", "-"), 1, *settings)
        if not s.check("Produce", label, **produce(s, topic, records))["Responses"][0]["PartitionResponses"][0]["ErrorCode"]:
            s.check("Fetch", f"after {label}", **fetch(s, topic))
    topic = s.topic("refusals")
    for label, records in {
        "no batch": b"",
        "no records": batch(),
        "two batches": plain * 2,
        "wrong checksum": plain[:-2] + b"?\0",
        "cut off": plain[:-2],
        "control batch": batch(record(), attributes=32),
        "old format": plain[:16] + b"\1" + plain[17:],
    }.items():
        s.check("Produce", label, **produce(s, topic, records))
    topic = s.topic("acks")
    s.check("Produce", "empty", Acks=1)
    s.check("Produce", "unknown topic", **produce(s, s.prefix + "absent", plain))
    s.check("Produce", "unknown partition", **produce(s, topic, plain, 9))
    s.connection.send("Produce", s.versions["Produce"], produce(s, topic, plain) | {"Acks": 0})
    for acks in (1, 2):
        s.check("Produce", f"acks={acks}", **produce(s, topic, plain) | {"Acks": acks})

    topic, producer = s.topic("idempotent"), s.check("InitProducerId", "ordinary")["ProducerId"]
    for label, epoch, sequence in (
        ("first", 0, 0), ("next", 0, 1), ("duplicate", 0, 0), ("skipped", 0, 5), ("new epoch not at 0", 1, 2), ("new epoch", 1, 0), ("old epoch", 0, 2)
    ):
        s.check("Produce", f"sequence {label}", **produce(s, topic, batch(record(), producer=(producer, epoch, sequence))))
    s.check("InitProducerId", "again", ProducerId=producer, ProducerEpoch=0)
    s.check("InitProducerId", "id without epoch", ProducerId=producer)
    s.check("InitProducerId", "empty transactional id", TransactionalId="")


def fetching(s: Session) -> None:
    topic, empty, absent = s.topic("topic"), s.topic("empty", 1, {"cleanup.policy": "compact"}), s.prefix + "absent"
    for delay in (0, 30, 10, 30, 20):
        s.call("Produce", **produce(s, topic, batch(record(at=NOW + delay))))
    epoch = s.connection.call("Metadata", 12, Topics=[{"Name": topic}])["Topics"][0]["Partitions"][0]["LeaderEpoch"]
    for label, fields in {
        "ordinary": fetch(s, topic),
        "middle": fetch(s, topic, 3),
        "end": fetch(s, topic, 5) | {"MaxWaitMs": 20, "MinBytes": 1},
        "beyond the end": fetch(s, topic, 6),
        "negative": fetch(s, topic, -1),
        "empty": {},
        "empty topic": fetch(s, empty),
        "unknown topic": fetch(s, absent),
        "unknown partition": fetch(s, topic, Partition=9),
        "one byte for the partition": fetch(s, topic, PartitionMaxBytes=1),
        "one byte": fetch(s, topic) | {"MaxBytes": 1},
        "read committed": fetch(s, topic) | {"IsolationLevel": 1},
        "current epoch": fetch(s, topic, CurrentLeaderEpoch=epoch),
        "later epoch": fetch(s, topic, CurrentLeaderEpoch=epoch + 5),
        "new session": fetch(s, topic) | {"SessionEpoch": 0},
        "unknown session": fetch(s, topic) | {"SessionId": 5, "SessionEpoch": 1},
    }.items():
        s.check("Fetch", label, **fields)
    times = {"ordinary": -1, "earliest": -2, "max timestamp": -3, "earliest local": -4, "latest tiered": -5, "time": NOW + 5, "future": NOW + 99}
    for label, timestamp in times.items():
        s.check("ListOffsets", label, **offsets(topic, timestamp))
        s.check("ListOffsets", f"{label} of an empty topic", **offsets(empty, timestamp))
    s.check("ListOffsets", "empty", ReplicaId=-1)
    s.check("ListOffsets", "unknown topic", **offsets(absent, -1))
    s.check("ListOffsets", "unknown partition", **offsets(topic, -1, PartitionIndex=9))
    s.check("ListOffsets", "later epoch", **offsets(topic, -1, CurrentLeaderEpoch=epoch + 5))
    for label, name, more in (
        ("ordinary", topic, {}),
        ("empty topic", empty, {}),
        ("unknown topic", absent, {}),
        ("no epoch", topic, {"LeaderEpoch": -1}),
        ("later epoch", topic, {"LeaderEpoch": epoch + 5}),
        ("later current epoch", topic, {"CurrentLeaderEpoch": epoch + 5}),
    ):
        s.check("OffsetForLeaderEpoch", label, ReplicaId=-1, Topics=[{"Topic": name, "Partitions": [{"LeaderEpoch": epoch} | more]}])
    s.check("OffsetForLeaderEpoch", "empty")
    for label, name, offset in (
        ("ordinary", topic, 2), ("earlier", topic, 1), ("beyond the end", topic, 9), ("negative", topic, -2),
        ("unknown topic", absent, 0), ("compacted", empty, 0), ("all", topic, -1),
    ):
        s.check("DeleteRecords", label, Topics=[{"Name": name, "Partitions": [{"Offset": offset}]}], TimeoutMs=30000)
        if label in ("ordinary", "all"):
            s.check("ListOffsets", f"after deleting {label}", **offsets(topic, -2))
            s.check("Fetch", f"after deleting {label}", **fetch(s, topic, 2))
    s.check("DeleteRecords", "empty")


def committing(s: Session) -> None:
    topic, group, absent = s.topic("topic", 2), s.prefix + "shop:eu ü", s.prefix + "absent"
    s.call("Produce", **produce(s, topic, batch(record(), record())))
    for label, offset, more in (
        ("ordinary", 2, {"CommittedMetadata": "note"}),
        ("backwards", 1, {}),
        ("beyond the end", 99, {}),
        ("-1", -1, {}),
        ("-2", -2, {}),
        ("with an epoch", 1, {"CommittedLeaderEpoch": 0}),
        ("large metadata", 2, {"CommittedMetadata": "m" * 4097}),
        ("unknown partition", 2, {"PartitionIndex": 9}),
    ):
        s.check("OffsetCommit", label, **commit(s, group, topic, offset, **more))
        s.check("OffsetFetch", label, **committed(s, group, topic))
    for label, name in {"empty id": "", "long id": group + "g" * 300}.items():
        s.check("OffsetCommit", label, **commit(s, name, topic))
        s.call("DeleteGroups", GroupsNames=[name])
    s.check("OffsetCommit", "empty", GroupId=group)
    s.check("OffsetCommit", "unknown topic", **commit(s, group, absent))
    s.check("OffsetCommit", "member of an unknown group", **commit(s, absent, topic), MemberId="stranger", GenerationIdOrMemberEpoch=1)
    s.check("OffsetFetch", "all", since=2, **committed(s, group, None))
    s.check("OffsetFetch", "empty", GroupId=group, Topics=[], Groups=[{"GroupId": group, "Topics": []}])
    s.check("OffsetFetch", "unknown group", **committed(s, absent, topic))
    s.check("OffsetFetch", "unknown topic", **committed(s, group, absent))
    s.check("OffsetFetch", "several", since=8, Groups=[{"GroupId": group}, {"GroupId": absent}])
    s.check("DescribeGroups", "only offsets", Groups=[group])
    s.check("ListGroups", "only offsets", s.own("Groups", "GroupId"))
    s.call("OffsetCommit", **commit(s, group, topic, 0, PartitionIndex=1))
    for label, name, names in (("ordinary", group, [topic]), ("empty", group, []), ("unknown group", absent, [topic]), ("unknown topic", group, [absent])):
        s.check("OffsetDelete", label, GroupId=name, Topics=[{"Name": it, "Partitions": [{}, {"PartitionIndex": 9}]} for it in names])
    s.check("OffsetFetch", "deleted offset", **committed(s, group, topic))
    for label, names in {"ordinary": [group], "again": [group], "empty": []}.items():
        s.check("DeleteGroups", label, GroupsNames=names)
    s.check("OffsetFetch", "deleted group", **committed(s, group, topic))


def classic_groups(s: Session) -> None:
    topic, group, absent = s.topic("topic", 2), s.prefix + "group", s.prefix + "absent"
    subscription = b"\0\0\0\0\0\1\0" + bytes([len(topic)]) + topic.encode() + b"\xff" * 4
    join = {"GroupId": group, "SessionTimeoutMs": 60000, "RebalanceTimeoutMs": 60000, "ProtocolType": "consumer"}
    join["Protocols"] = [{"Name": "range", "Metadata": subscription}]

    def new_id() -> str:
        return s.call("JoinGroup", **join)["MemberId"] if s.versions["JoinGroup"] >= 4 else ""

    def identity(joined: Any) -> dict[str, Any]:
        return {"GroupId": join["GroupId"], "MemberId": joined["MemberId"], "GenerationId": joined["GenerationId"]}

    def act(label: str, who: dict[str, Any]) -> None:
        s.check("SyncGroup", label, **who, ProtocolType="consumer", ProtocolName="range", Assignments=[{"MemberId": who["MemberId"], "Assignment": b"a"}])
        s.check("Heartbeat", label, **who)
        who = {name.replace("GenerationId", "GenerationIdOrMemberEpoch"): value for name, value in who.items()}
        s.check("OffsetCommit", f"member, {label}", **commit(s, group, topic, 0) | who)

    def leave(label: str, name: str, member: str) -> None:
        s.check("LeaveGroup", label, GroupId=name, MemberId=member, Members=[{"MemberId": member}])

    first = identity(s.check("JoinGroup", "ordinary", **join, MemberId=new_id()))
    s.check("DescribeGroups", "before the assignment", Groups=[group])
    s.check("Heartbeat", "before the assignment", **first)
    act("ordinary", first)
    act("wrong generation", first | {"GenerationId": 9})
    act("unknown member", first | {"MemberId": "stranger"})
    act("unknown group", first | {"GroupId": absent})
    act("empty id", first | {"GroupId": ""})
    s.check("SyncGroup", "wrong protocol", **first, ProtocolType="consumer", ProtocolName="sticky")
    for label, more in {
        "empty id": {"GroupId": ""},
        "unknown member": {"MemberId": "stranger"},
        "short session": {"SessionTimeoutMs": 1},
        "long session": {"SessionTimeoutMs": 10**8},
        "other type": {"ProtocolType": "connect"},
        "other protocol": {"Protocols": [{"Name": "sticky"}]},
        "empty": {"Protocols": []},
    }.items():
        s.check("JoinGroup", label, **join | more)
    for label, names in {"ordinary": [group], "empty": [], "unknown group": [absent]}.items():
        s.check("DescribeGroups", label, Groups=names)
    s.check("DescribeGroups", "operations", Groups=[group], IncludeAuthorizedOperations=True)
    s.check("ConsumerGroupDescribe", "classic group", GroupIds=[group])
    filters = {"ordinary": {}, "stable": {"StatesFilter": ["stable"]}, "empty": {"StatesFilter": ["Dead"]}, "by type": {"TypesFilter": ["Classic"]}}
    for label, fields in filters.items():
        s.check("ListGroups", label, s.own("Groups", "GroupId"), **fields)
    s.check("OffsetCommit", "outsider", **commit(s, group, topic, 0))
    s.check("OffsetDelete", "subscribed", GroupId=group, Topics=[{"Name": topic, "Partitions": [{}]}])
    s.check("DeleteGroups", "with members", GroupsNames=[group])

    other = s.connect("admin")
    other.send("JoinGroup", s.versions["JoinGroup"], join | {"MemberId": new_id()})
    wait_for("the rebalance", lambda: s.call("Heartbeat", **first)["ErrorCode"])
    act("rebalancing", first)
    s.check("JoinGroup", "leader of two", **join, MemberId=first["MemberId"])
    second = s.note("JoinGroup", "follower", other.receive("JoinGroup", s.versions["JoinGroup"]))
    leave("ordinary", group, first["MemberId"])
    leave("again", group, first["MemberId"])
    leave("unknown group", absent, "stranger")
    leave("empty id", "", "stranger")
    s.check("LeaveGroup", "empty", GroupId=group)
    leave("last", group, second["MemberId"])
    s.check("DescribeGroups", "left", Groups=[group])
    s.check("JoinGroup", "without member id", since=4, **join)

    if s.versions["JoinGroup"] >= 5:
        static = {"GroupInstanceId": "host"}
        join |= static | {"GroupId": s.prefix + "static"}
        first = identity(s.check("JoinGroup", "static", **join)) | static
        act("static", first)
        s.check("JoinGroup", "static leader restarts", lambda it: it | {"Leads": it["Leader"] == it["MemberId"]}, **join)
        act("fenced", first)
        s.check("LeaveGroup", "static", since=3, GroupId=join["GroupId"], Members=[static])


def consumer_groups(s: Session) -> None:
    topic, group, absent, api = s.topic("topic", 2), s.prefix + "group", s.prefix + "absent", "ConsumerGroupHeartbeat"
    member = {"GroupId": group, "MemberId": "first"}
    join = member | {"RebalanceTimeoutMs": 60000, "SubscribedTopicNames": [topic], "TopicPartitions": []}
    epoch = s.check(api, "ordinary", **join)["MemberEpoch"]
    s.check(api, "acknowledgement", **member, MemberEpoch=epoch, TopicPartitions=[{"TopicId": s.id(topic), "Partitions": [0, 1]}])
    s.check(api, "empty", **member, MemberEpoch=epoch)
    for label, names in {"ordinary": [group], "empty": [], "unknown group": [absent], "empty id": [""]}.items():
        s.check("ConsumerGroupDescribe", label, GroupIds=names)
    s.check("DescribeGroups", "consumer group", Groups=[group])
    s.check("ListGroups", "consumer group", s.own("Groups", "GroupId"))
    s.check("DeleteGroups", "consumer group", GroupsNames=[group])
    for label, name, its in (("consumer", "first", epoch), ("later epoch", "first", epoch + 5), ("unknown consumer", "stranger", epoch)):
        s.check("OffsetCommit", label, since=9, **commit(s, group, topic, 0), MemberId=name, GenerationIdOrMemberEpoch=its)
        s.check("OffsetFetch", label, since=9, **committed(s, group, topic, MemberId=name, MemberEpoch=its))
    s.check(api, "unknown member", GroupId=group, MemberId="stranger", MemberEpoch=epoch)
    s.check(api, "unknown group", GroupId=absent, MemberId="stranger", MemberEpoch=epoch)
    s.check(api, "leave", **member, MemberEpoch=-1)
    s.check("ListGroups", "consumer group that was left", s.own("Groups", "GroupId"))
    for label, more in {
        "empty id": {"GroupId": ""},
        "no member id": {"MemberId": ""},
        "no subscription": {"SubscribedTopicNames": None},
        "no timeout": {"RebalanceTimeoutMs": -1},
        "unknown topic": {"SubscribedTopicNames": [absent]},
        "invalid expression": {"SubscribedTopicRegex": "("},
        "range assignor": {"ServerAssignor": "range"},
        "unknown assignor": {"ServerAssignor": "lottery"},
        "static": {"InstanceId": "host"},
        "instance in use": {"GroupId": s.prefix + "static", "InstanceId": "host", "MemberId": "second"},
    }.items():
        s.check(api, label, **join | {"GroupId": s.prefix + label} | more)
    classic = {"SessionTimeoutMs": 60000, "ProtocolType": "consumer", "Protocols": [{"Name": "range", "Metadata": bytes(10)}]}
    s.check("JoinGroup", "consumer group", GroupId=s.prefix + "static", **classic)
    s.check(api, "later epoch", GroupId=s.prefix + "static", MemberId="first", MemberEpoch=99)


def acls(s: Session) -> None:
    name, (ANY, MATCH, LITERAL, PREFIXED), (DENY, ALLOW), READ = s.prefix + "topic", range(1, 5), (2, 3), 3
    acl = {"ResourceType": TOPIC, "ResourceName": name, "ResourcePatternType": LITERAL}
    acl |= {"Principal": "User:shop", "Host": "*", "Operation": READ, "PermissionType": ALLOW}
    everything = {"ResourceTypeFilter": ANY, "PatternTypeFilter": ANY, "Operation": ANY, "PermissionType": ANY}
    for label, more in {
        "ordinary": {},
        "again": {},
        "prefix": {"ResourceName": s.prefix + "to", "ResourcePatternType": PREFIXED},
        "wildcard": {"ResourceName": "*", "Operation": 4, "PermissionType": DENY},
        "group": {"ResourceType": GROUP, "ResourceName": "shop:eu"},
        "cluster": {"ResourceType": CLUSTER, "ResourceName": "kafka-cluster", "Operation": 8},
        "other cluster": {"ResourceType": CLUSTER},
        "empty name": {"ResourceName": ""},
        "invalid principal": {"Principal": "shop"},
    }.items():
        s.check("CreateAcls", label, Creations=[acl | more])
    s.check("CreateAcls", "empty")
    filters = {
        "ordinary": {"ResourceNameFilter": name},
        "empty": {"PrincipalFilter": "User:absent"},
        "denials": {"PermissionType": DENY},
        "match": {"ResourceTypeFilter": TOPIC, "ResourceNameFilter": name, "PatternTypeFilter": MATCH},
        "all": {},
    }
    for label, more in filters.items():
        s.check("DescribeAcls", label, **everything | more)
    for label, more in filters.items():
        s.check("DeleteAcls", label, Filters=[everything | more])
    for label, more in {
        "for a host": {"Host": "127.0.0.1"},
        "for every user": {"Principal": "User:*"},
        "for an unknown user": {"Principal": "User:absent"},
        "for describing configs": {"Operation": 10},
        "for a transactional id": {"ResourceType": 5, "Operation": 4},
    }.items():
        s.check("CreateAcls", label, Creations=[acl | more])
    s.check("DeleteAcls", "the rest", lambda it: it["FilterResults"][0] | {"MatchingAcls": []}, Filters=[everything])


SCENARIOS = (cluster, topics, replicas, quotas, configs, producing, fetching, committing, classic_groups, consumer_groups, acls)
