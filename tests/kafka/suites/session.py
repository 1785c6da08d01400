"""A conversation with one broker, which notes what a client would see in each response."""

import itertools
import re
from collections.abc import Callable, Iterator
from typing import Any

from harness import equal, wait_for
from wire import NO_ID, Connection, api_names

# Free text, and what describes the machine.
IGNORED = re.compile("ErrorMessage|BatchIndexErrorMessage|Documentation|ThrottleTimeMs")
# Each broker chooses these itself, so only their presence is compared.
CHOSEN = re.compile(
    "(Node|Broker|Leader|Controller|Cluster|Topic|Member|Producer)Id|Leader(Epoch)?|Port|(Replica|Isr)Nodes|LogAppendTimeMs|LogDir"
    "|PartitionSize|(Total|Usable)Bytes|(Member|Group|Assignment)Epoch|HeartbeatIntervalMs|SessionId|ClientHost"
    "|TransactionStartTimeMs|LastTimestamp|CoordinatorEpoch"
)
# These identify an element of a list, whose order has no meaning.
IDENTIFIERS = ("Name", "Topic", "GroupId", "TransactionalId", "Key", "ResourceName", "PartitionIndex", "Partition", "Index", "Offset", "Operation")


def facts(value: Any, path: str = "") -> Iterator[tuple[str, Any]]:
    """Flattens a response. Clients do not read the fields beside an error."""
    if isinstance(value, dict):
        for name in ["ErrorCode"] if value.get("ErrorCode") else value:
            if not IGNORED.fullmatch(name):
                yield from facts(value[name], f"{path}/{name}")
    elif isinstance(value, list) and value and isinstance(value[0], dict):
        names = [str(next((it[name] for name in IDENTIFIERS if name in it), "")) for it in value]
        for index, (name, element) in enumerate(zip(names, value, strict=True)):
            place = f"{path}[{name}{'+' * names[:index].count(name)}]"
            yield place, "present"
            yield from facts(element, place)
    elif CHOSEN.fullmatch(path.rpartition("/")[2]):
        yield path, value not in (None, "", -1, NO_ID, []) and (path, value) != ("/SessionId", 0)
    elif isinstance(value, list):
        yield from ((f"{path}[{it}]", "present") for it in value)
    elif value is not None:
        yield path, value


class Session:
    def __init__(self, address: str, passwords: dict[str, str], is_kafka: bool) -> None:
        self.address, self.passwords, self.is_kafka = address, passwords, is_kafka
        self.connection = self.connect("admin")
        announced = self.connection.call("ApiVersions", 0)["ApiKeys"]
        self.announced = {api_names()[it["ApiKey"]]: range(it["MinVersion"], it["MaxVersion"] + 1) for it in announced}
        self.broker = self.connection.call("Metadata", 1, Topics=[])["Brokers"][0]["NodeId"]
        self.barriers = itertools.count(10**9)
        self.connection.call("CreateTopics", 4, Topics=[{"Name": "barrier", "NumPartitions": 1, "ReplicationFactor": 1}])
        wait_for("a coordinator", lambda: not self.connection.call("FindCoordinator", 0, Key="any")["ErrorCode"])
        wait_for("the groups", lambda: not self.connection.call("OffsetFetch", 2, GroupId="any")["ErrorCode"])
        wait_for("producer ids", lambda: not self.connection.call("InitProducerId", 0)["ErrorCode"])
        wait_for("a transaction coordinator", lambda: not self.connection.call("FindCoordinator", 1, Key="any", KeyType=1)["ErrorCode"])
        wait_for("the transactions", lambda: not self.connection.call("InitProducerId", 0, TransactionalId="any", TransactionTimeoutMs=1000)["ErrorCode"])

    def begin(self, prefix: str, versions: dict[str, int]) -> None:
        """Starts a scenario. Its topics and groups have this prefix, and its requests these versions."""
        self.prefix, self.versions = prefix, versions
        self.seen: dict[tuple[str, str], dict[str, Any]] = {}

    def connect(self, user: str | None) -> Connection:
        connection = Connection(self.address, tls=not self.is_kafka)
        if user:
            connection.call("SaslHandshake", 1, Mechanism="PLAIN")
            equal(connection.call("SaslAuthenticate", 1, AuthBytes=f"\0{user}\0{self.passwords[user]}")["ErrorCode"], 0)
        return connection

    def call(self, api: str, **fields: Any) -> Any:
        response = self.connection.call(api, self.versions[api], **fields)
        if response is None:
            self.connection = self.connect("admin")
        if re.fullmatch("(Create|Delete)(Topics|Partitions|Acls)|.*AlterConfigs|AlterClientQuotas", api):
            self.settle()
        return response

    def settle(self) -> None:
        """Kafka applies changes of the metadata after it has responded, but in order. So this waits for two later ones."""
        resource = {"ResourceType": 2, "ResourceName": "barrier"}
        for value in map(str, itertools.islice(self.barriers, 2 * self.is_kafka)):
            self.connection.call("AlterConfigs", 1, Resources=[resource | {"Configs": [{"Name": "retention.ms", "Value": value}]}])
            wait_for("Kafka", lambda value=value: value in str(self.connection.call("DescribeConfigs", 1, Resources=[resource])), 0.002)

    def note(self, api: str, label: str, response: Any) -> Any:
        def plain(value: Any) -> Any:
            return value.replace(self.prefix, "") if isinstance(value, str) else value

        assert (api, label) not in self.seen, f"{api} has two cases named {label}"
        found = facts({"ErrorCode": "connection closed"} if response is None else response)
        self.seen[api, label] = {plain(path): plain(value) for path, value in found}
        return response

    def check(self, api: str, label: str, view: Callable[[Any], Any] = lambda it: it, since: int = 0, **fields: Any) -> Any:
        """Notes a view of the response, in versions from `since`. The ordinary request is first sent by a user without rights."""
        if self.versions.get(api, -1) < since:
            return None
        if label == "ordinary":
            self.note(api, "denied", self.connect("guest").call(api, self.versions[api], **fields))
        response = self.call(api, **fields)
        self.note(api, label, response and view(response))
        return response

    def own(self, field: str, key: str) -> Callable[[Any], Any]:
        """A view of a listing without the entries of other scenarios."""
        return lambda response: response | {field: [it for it in response[field] if it[key].startswith(self.prefix)]}

    def topic(self, name: str, partitions: int = 1, configs: dict[str, str] | None = None) -> str:
        topic = {"Name": self.prefix + name, "NumPartitions": partitions, "ReplicationFactor": 1, "Configs": pairs(configs or {})}
        equal(self.call("CreateTopics", Topics=[topic])["Topics"][0]["ErrorCode"], 0)
        return self.prefix + name

    def id(self, topic: str) -> bytes:
        """An unknown topic gets an unknown id."""
        found = self.connection.call("Metadata", 12, Topics=[{"Name": topic}], AllowAutoTopicCreation=False)["Topics"][0]
        return b"an unknown topic" if found["ErrorCode"] else found["TopicId"]


def pairs(configs: dict[str, Any], **more: Any) -> list[Any]:
    return [{"Name": name, "Value": value} | more for name, value in configs.items()]
