"""Sends the requests of `scenarios` to Apache Kafka and to a node, in every version that both take, and compares the responses.

With ROUNDS=1, it sends only the newest versions.
"""

import os
import re
from collections import defaultdict
from collections.abc import Iterator
from functools import partial
from typing import Any

from harness import ROOT, Kafka, Node, equal, main
from scenarios import SCENARIOS
from session import Session
from transaction_scenarios import TRANSACTION_SCENARIOS
from wire import Connection, api_names, covers, schemas

# Every accepted difference, under the first cell of its row in the manual's "Not offered". Each pattern matches the start of
# "API, case: field is OURS, in Kafka THEIRS".
NOT_OFFERED = {
    "Reading open or aborted records by default": [
        r"Fetch, read_\w+ .*/Records\[(aborted|marker) at \d\] is None,",
        # With read_uncommitted and before version 11, the high watermark is the last stable offset too.
        r"Fetch, read_\w+ while open.*/(Records\[later at 3\] is None|HighWatermark is [23]),",
        r"Fetch, read_committed .*/AbortedTransactions\[\] is None,",
        r"Fetch, read_\w+ after an abort: .*/Records\[marker at 5\]/Marker ",
        "ListOffsets, time of a marker: /Offset is -1,",
    ],
    "`transaction.version` 2, two-phase commit, `WriteTxnMarkers`": [
        "(Add.*ToTxn|TxnOffsetCommit|EndTxn|ListTransactions) lacks newer versions",
        "Produce, (implicit start of a transaction: .* is 48, in Kafka 0|.* is 48, in Kafka 120)",
        "WriteTxnMarkers is not announced",
    ],
    "Share groups": [r"\w*Share\w+ is not announced"],
    "`group.protocol=streams`": [r"StreamsGroup\w+ is not announced"],
    "GSSAPI, delegation tokens, SCRAM channel binding": [r"\w+DelegationToken is not announced"],
    "Changing SCRAM users, voters, features and broker configs; group configs": [
        "AlterUserScramCredentials is not announced",
        r"(\w+RaftVoter|UnregisterBroker|UpdateFeatures|ListConfigResources) is not announced",
        r"(\w*AlterConfigs, broker|DescribeConfigs, group): .* is 42,",
    ],
    "Quotas other than the byte rates of a user": ["AlterClientQuotas, (client id|default user|request time|unknown user): .* is 42,"],
    "ACLs without an equivalent here": [
        "CreateAcls, for (a host|every user): .* is 42,",
        "(DescribeCluster|Metadata), operations: /ClusterAuthorizedOperations is 1280,",
        "DescribeGroups, operations: .*/AuthorizedOperations is 328,",
    ],
    "`DescribeTopicPartitions`, the newest versions of some requests": [
        "DescribeTopicPartitions is not announced",
        "(Produce|Fetch|ListOffsets|Metadata|OffsetCommit|OffsetFetch|Describe(Groups|LogDirs|Cluster|Quorum)) lacks newer versions",
    ],
    "Kafka's internal topics, empty or very long group ids": [
        "Metadata, offsets topic: .* is 17,",
        "(FindCoordinator|OffsetCommit|AddOffsetsToTxn|ConsumerGroupHeartbeat), (member, )?(empty|empty id|long id): .* is 24,",
    ],
    "Keys over 64 KiB, an empty header `NAME;null`, records without a timestamp": [
        "Produce, (large key|header like a null): .* is 87,",
        "Fetch, after no timestamp: .*/Content",
    ],
    "Adding partitions to a compacted topic": ["CreatePartitions, compacted: .* is 37,"],
    "Kafka's defaults for sizes, segments, timestamp tolerance and tiering": [
        r"DescribeConfigs, defaults: /(max.message.bytes|segment.(bytes|ms)|message.timestamp.after.max.ms|local.retention.\w+|remote.storage.enable) ",
        "Produce, timestamp of tomorrow: .* is 0,",
    ],
    "Some of Kafka's refusals": [
        r"\w*AlterConfigs, (key twice|null|retention.ms=-2): .*/ErrorCode is 0,",
        "(CreatePartitions|DeleteTopics), twice:",
        "(ApiVersions, (empty|invalid) name|CreateTopics, two replicas|Produce, (large batch|plain batch in a transaction)): .*/ErrorCode is 0,",
        "InitProducerId, (denied|empty transactional id|id without epoch): /ErrorCode is 0,",
        "InitProducerId, timeout of an hour: /ErrorCode is 0,",
        "OffsetFetch, (later epoch|unknown consumer): .*/ErrorCode is 0,",
    ],
    "Some details of responses": [
        "(ConsumerGroupHeartbeat|(Txn)?OffsetCommit), .*unknown group: .* is 25,",
        "ListGroups, consumer group that was left:",
        "DescribeGroups, consumer group: .*/(GroupState|Members|ProtocolType)",
        "ConsumerGroupHeartbeat, acknowledgement: /Assignment",
        # In a mixed group, each classic member has its own generation, and is told of a leader that is no member.
        "JoinGroup, consumer group: /(GenerationId|Leader) ",
        "CreateTopics, validation: .*/TopicId",
        "Produce, (sequence duplicate|duplicate in a transaction): .*/LogAppendTimeMs",
        "Produce, right to (another|describe the) id: .* is 29, in Kafka 53",
        r"DescribeProducers, (aborted|committed|fenced|right to read the topic): .*/ActiveProducers\[\] is None,",
        r"DescribeTransactions, with offsets: .*/Topics\[__consumer_offsets\] is None,",
    ],
}


def differences(ours: dict[str, Any], theirs: dict[str, Any]) -> Iterator[str]:
    """Leaves out the fields of an element that is missing on one side, or that has another error code."""
    paths = sorted(path for path in ours | theirs if ours.get(path) != theirs.get(path))
    for path in paths:
        parents = [path[: slash.start()] for slash in re.finditer("/", path)]
        if not any(cause in paths and cause != path for parent in parents for cause in (parent, parent + "/ErrorCode")):
            yield f"{path} is {ours.get(path)!r:.120}, in Kafka {theirs.get(path)!r:.120}"


def sessions() -> tuple[Session, Session]:
    node = Node(secure=True)
    passwords = {user: node.login(user)[1] for user in ("guest", "shop")}
    passwords["admin"] = node.post("/v1/api-keys", {"user": "admin", "name": "kafka"})["key"]
    users = " ".join(f'user_{user}="{password}"' for user, password in passwords.items())
    module = "org.apache.kafka.common.security.plain.PlainLoginModule"
    settings = {
        "sasl.enabled.mechanisms": "PLAIN",
        "sasl.mechanism.inter.broker.protocol": "PLAIN",
        "listener.name.client.plain.sasl.jaas.config": f'{module} required username="admin" password="{passwords["admin"]}" {users};',
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:admin;User:ANONYMOUS",
        "controller.quorum.append.linger.ms": 0,
    }
    return Session(node.address, passwords, is_kafka=False), Session(Kafka(settings, "SASL_PLAINTEXT").address, passwords, is_kafka=True)


def responses_equal_those_of_kafka() -> None:
    ours, theirs = sessions()
    found: dict[str, set[int]] = defaultdict(set, {f"{api} is not announced": set() for api in theirs.announced.keys() - ours.announced})
    found |= {f"{api} lacks newer versions": set() for api, its in ours.announced.items() if its[-1] < theirs.announced[api][-1]}
    found |= {f"{api} lacks older versions": set() for api, its in ours.announced.items() if its[0] > theirs.announced[api][0]}
    # Both announce versions of Produce that they refuse, because librdkafka would not compress otherwise.
    shared = {api: [it for it in versions if covers(schemas()[api + "Request"]["validVersions"], it)] for api, versions in ours.announced.items()}
    compared = set()
    for age in range(int(os.environ.get("ROUNDS", max(map(len, shared.values()))))):
        versions = {api: max(its[0], its[-1] - age) for api, its in shared.items()}
        for scenario in SCENARIOS + TRANSACTION_SCENARIOS:
            for session in (ours, theirs):
                session.begin(f"{scenario.__name__}-{age}-", versions)
                scenario(session)
            # A case that only one side reached follows from an earlier difference.
            for api, label in ours.seen.keys() & theirs.seen.keys():
                compared.add((api, label, versions[api]))
                for difference in differences(ours.seen[api, label], theirs.seen[api, label]):
                    found[f"{api}, {label}: {difference}"].add(versions[api])
    print(f"compared {len(compared)} responses, of {sum(map(len, shared.values()))} versions of {len(shared)} APIs")

    patterns = [pattern for row in NOT_OFFERED.values() for pattern in row]
    problems = [f"{text} {sorted(its)}" for text, its in sorted(found.items()) if not any(re.match(it, text) for it in patterns)]
    if "ROUNDS" not in os.environ:
        problems += [f"no difference matches {it}" for it in patterns if not any(re.match(it, text) for text in found)]
    problems += [f"no scenario calls {api}" for api in shared.keys() - {api for api, *_ in compared}]
    assert not problems, "\n" + "\n".join(problems)


def calls_that_are_not_announced_get_an_error() -> None:
    connection = Connection(Node().address)
    announced = {it["ApiKey"] for it in connection.call("ApiVersions", 0)["ApiKeys"]}
    markers = [{"ProducerId": it, "Topics": [{"Name": name, "PartitionIndexes": [3, 5]} for name in "ab"]} for it in (7, 8)]
    offsets = [{"GroupId": "a", "Topics": [{"TopicName": "t", "Partitions": [3]}]}, {"GroupId": "b"}]
    # The calls whose errors belong to entries, and the entries that a client looks for.
    with_entries: dict[str, tuple[dict[str, Any], list[str]]] = {
        "AlterUserScramCredentials": ({"Deletions": [{"Name": "a"}], "Upsertions": [{"Name": it, "Salt": b"salt"} for it in "bc"]}, ["a/", "b/", "c/"]),
        "DescribeShareGroupOffsets": ({"Groups": offsets}, ["a/", "b/"]),
        "DescribeTopicPartitions": ({"Topics": [{"Name": it} for it in "ab"]}, ["a/", "b/"]),
        "ShareGroupDescribe": ({"GroupIds": ["a", "b"]}, ["a/", "b/"]),
        "StreamsGroupDescribe": ({"GroupIds": ["a", "b"]}, ["a/", "b/"]),
        "WriteTxnMarkers": ({"Markers": markers}, [f"{it}/{name}/{index}/" for it in (7, 8) for name in "ab" for index in (3, 5)]),
    }

    def errors(value: Any, path: str = "") -> Iterator[tuple[str, int]]:
        path += "".join(f"{value[it]}/" for it in ("ProducerId", "Name", "PartitionIndex", "GroupId", "User") if it in value)
        if "ErrorCode" in value:
            yield path, value["ErrorCode"]
        for entries in (it for it in value.values() if isinstance(it, list)):
            for entry in entries:
                yield from errors(entry, path)

    for key, api in api_names().items():
        schema, (fields, paths) = schemas()[api + "Request"], with_entries.get(api, ({}, [""]))
        # Only Kafka's brokers send the calls for the state of share groups.
        if key not in announced and "broker" in schema.get("listeners", []) and "ShareGroupState" not in api:
            for version in filter(partial(covers, schema["validVersions"]), range(10)):
                response = connection.call(api, version, **fields)
                equal((api, version, response and list(errors(response))), (api, version, [(it, 35) for it in paths]))


def the_manual_lists_the_same_differences() -> None:
    table = (ROOT / "src/docs/kafka.md").read_text().split("## Not offered")[1]
    equal(re.findall(r"(?m)^\| (.+?) \|", table)[1:], list(NOT_OFFERED))


main(responses_equal_those_of_kafka, calls_that_are_not_announced_get_an_error, the_manual_lists_the_same_differences)
