"""`pilgrimage mirror` reads what Java's consumer reads: under quotas, over slow links, from older brokers and from odd logs."""

import gzip
import json
import random
import struct
import time
import zlib
from pathlib import Path
from typing import Any

from confluent_kafka import KafkaError
from drivers import tool
from harness import (
    TIMEOUT,
    Kafka,
    Node,
    equal,
    free_address,
    main,
    numbered,
    properties,
    run,
)
from relay import Edit, Relay
from scenarios import NOW
from sides import EAGER, Pair, same_records, says, send
from wire import NO_ID

FETCH = 1
ONE_BY_ONE = {"batch.num.messages": 1}


class RelayedPair(Pair):
    """The command reaches Kafka only through `relay`. Kafka's listener `unreachable` advertises a port on which nobody listens."""

    def __init__(self) -> None:
        bound = {name: free_address() for name in ("CLIENT", "CONTROLLER", "RELAYED", "UNREACHABLE")}
        advertised = bound | {"RELAYED": free_address(), "UNREACHABLE": free_address()}
        kafka = Kafka(EAGER | {
            "listeners": ",".join(map("://".join, bound.items())),
            "advertised.listeners": ",".join(map("://".join, advertised.items())),
            "listener.security.protocol.map": ",".join(f"{it}:PLAINTEXT" for it in bound),
            "controller.quorum.voters": f"1@{bound['CONTROLLER']}",
            "log.message.timestamp.after.max.ms": 2**63 - 1,
            "log.retention.ms": -1,
            "message.max.bytes": 5 << 20,
        })
        kafka.address = bound["CLIENT"]
        super().__init__(kafka, Node())
        self.relay, self.unreachable = Relay(advertised["RELAYED"], bound["RELAYED"]), bound["UNREACHABLE"]
        self.origin = properties("client", {"bootstrap.servers": advertised["RELAYED"]})


def written(pair: Pair, topic: str, count: int = 10, size: int = 10) -> str:
    pair.old.create(topic)
    pair.old.write(topic, [{"value": random.Random(it).randbytes(size)} for it in range(count)], ONE_BY_ONE)
    return topic


def fetch_up_to(version: int) -> Edit:
    return lambda response: next(it for it in response["ApiKeys"] if it["ApiKey"] == FETCH).update(MaxVersion=version)


def check_notices_a_leader_that_it_cannot_reach(pair: RelayedPair) -> None:
    pair.mirror(f"check {written(pair, 'far')}")
    origin = properties("far", {"bootstrap.servers": pair.unreachable})
    says(pair.mirror("check far", [1], origin).stdout, "cannot be copied", "advertises")


def a_quota_only_slows_the_copy(pair: RelayedPair) -> None:
    # Two of these batches exceed what the quota allows in its whole window.
    written(pair, "throttled", 3, 990_000)
    run(tool("ConfigCommand", pair.kafka.address, "--alter --entity-type clients --entity-name limited --add-config consumer_byte_rate=102400"))
    pair.mirror("run throttled --until-caught-up", origin=properties("limited", {"bootstrap.servers": pair.kafka.address, "client.id": "limited"}))
    pair.compare("throttled")


def the_rate_is_limited(pair: RelayedPair) -> None:
    written(pair, "paced", 100, 10_000)
    began = time.monotonic()
    pair.mirror("run paced --until-caught-up --rate 200KB")
    # The last of the five fetches is not waited for.
    assert time.monotonic() - began > 3.9
    pair.compare("paced")


def topics_without_ids_are_fetched_by_name(pair: RelayedPair) -> None:
    with pair.relay.changing(MetadataResponse=lambda response: [it.update(TopicId=NO_ID) for it in response["Topics"]]):
        pair.mirror(f"check {written(pair, 'nameless')}")
        pair.copy("nameless")


def an_older_broker_is_read_over_a_slow_link(pair: RelayedPair) -> None:
    written(pair, "slow", 3, 1_500_000)
    with pair.relay.changing(800_000, ApiVersionsResponse=fetch_up_to(11)):
        pair.copy("slow")


def a_topic_without_an_id_that_is_recreated_is_stopped(pair: RelayedPair) -> None:
    with pair.relay.changing(MetadataResponse=lambda response: [it.update(TopicId=NO_ID) for it in response["Topics"]]):
        following = pair.start(f"run {written(pair, 'reborn')}")
        pair.follows(following, "reborn")
        before = pair.new.read("reborn")
        with following.paused():
            pair.old.delete("reborn")
            written(pair, "reborn", 30, 11)
            time.sleep(2)
        following.ends_with(1)
    same_records(pair.new.read("reborn"), before)


def a_broker_may_list_no_topic_for_a_while(pair: RelayedPair) -> None:
    following, responses = pair.start(f"run {written(pair, 'restarted')}"), []
    pair.follows(following, "restarted")
    with pair.relay.changing(MetadataResponse=lambda response: responses.append(response["Topics"].clear())):
        following.wait_for("two whole surveys", lambda: len(responses) > 10)
    pair.old.write("restarted", ["after"])
    pair.follows(following, "restarted")
    following.interrupt()


def tiered_records_are_waited_for_and_never_taken_for_a_gap(pair: RelayedPair) -> None:
    def store(seconds: float) -> Edit:
        """A fetch at the end returns no records, as one does that gives up on the store."""
        return lambda request: [it.update(FetchOffset=10) for it in request["Topics"][0]["Partitions"] if request["MaxWaitMs"] < 1000 * seconds]

    with pair.relay.changing(FetchRequest=store(1000)):
        following = pair.start(f"run {written(pair, 'tiered')}")
        following.wait_for("the cause", lambda: "tiered storage" in following.progress().get("failure", ""))
        equal(pair.new.ends("tiered"), [0])
        following.interrupt()
    with pair.relay.changing(FetchRequest=store(5)):
        pair.copy("tiered")


def configs_of_other_products_are_copied(pair: RelayedPair) -> None:
    def describe(response: Any) -> None:
        for configs in (it["Configs"] for it in response["Results"]):
            next(it for it in configs if it["Name"] == "delete.retention.ms").update(Value="-1")
            configs.append(configs[0] | {"Name": "message.format.version", "Value": "0.10.2"})

    with pair.relay.changing(DescribeConfigsResponse=describe):
        pair.copy(written(pair, "foreign"))
    equal(pair.new.configs("foreign")["delete.retention.ms"], str(2**63 - 1))


def old_message(offset: int, magic: int, value: bytes, attributes: int = 0) -> bytes:
    body = bytes([magic, attributes]) + struct.pack(">q", NOW + offset) * magic + struct.pack(">ii", -1, len(value)) + value
    return struct.pack(">qiI", offset, len(body) + 4, zlib.crc32(body)) + body


def old_formats_and_a_gap_at_the_end_are_read(pair: RelayedPair) -> None:
    pair.old.create("ancient")
    pair.old.create("gapped", 1, {"cleanup.policy": "compact"})
    pair.old.write("gapped", numbered(0, 10))
    pair.kafka.kill()
    messages = [old_message(0, 0, b"plain 0"), old_message(2, 0, gzip.compress(old_message(1, 0, b"a") + old_message(2, 0, b"b")), 1)]
    messages += [old_message(3, 1, b"plain 1"), old_message(5, 1, gzip.compress(old_message(0, 1, b"c") + old_message(1, 1, b"d")), 1)]
    Path(f"kafka/ancient-0/{0:020}.log").write_bytes(b"".join(messages))
    pair.kafka.start()
    pair.kafka.process.terminate()
    pair.kafka.process.wait()
    Path(f"kafka/gapped-0/{12:020}.log").touch()
    pair.kafka.start()

    pair.old.write("ancient", ["current"])
    for _ in range(2):
        pair.mirror("run ancient gapped --until-caught-up")
    equal(len(original := pair.old.read("ancient")), 7)
    same_records(pair.new.read("ancient"), [it._replace(timestamp=max(it.timestamp, 0)) for it in original])
    pair.mirror("move --topic gapped")
    equal((len(pair.new.read("gapped")), pair.new.ends("gapped")), (10, [12]))


def each_option_goes_past_its_own_records_and_notes_them(pair: RelayedPair) -> None:
    pair.old.create("odd")
    pair.old.write("odd", ["first", {"value": "late", "timestamp": NOW * 1000}, "between", {"key": b"k" * 70_000}], {"linger.ms": 1000, "compression.type": "lz4"})
    for options, named in (("--skip-unstorable", "--zero-bad-timestamps"), ("--zero-bad-timestamps", "--skip-unstorable")):
        says(pair.mirror(f"run odd --until-caught-up {options}", [1]).stderr, named)
        status = pair.status("odd", 1)
        equal((status["state"], named in status["problem"]), ("stopped", True))
    pair.mirror("run odd --until-caught-up --skip-unstorable")
    pair.old.write("odd", ["last"])
    pair.mirror("move --topic odd")
    first, late, between, _, last = pair.old.read("odd")
    same_records(pair.new.read("odd"), [first, late._replace(timestamp=0, headers=[("kafka-timestamp", b"%d" % (NOW * 1000))]), between, last])
    changes = json.loads(pair.mirror("status odd -o json").stdout)["topics"][0]["report"]["changes"]
    equal([(it["kind"], it["first"], it["last"]) for it in changes], [("unstorable", 3, 3), ("timestamp", 1, 1)])


def first_report(pair: Pair, topic: str) -> dict[str, Any]:
    return next((it for report in pair.node.get(f"/v1/mirror-reports?topic={topic}")["reports"] for it in report["partitions"]), {})


def a_stopped_partition_follows_its_lag_and_a_second_command(pair: RelayedPair) -> None:
    pair.old.create("twice", 2)
    pair.old.write("twice", [{"key": b"k" * 70_000}], partition=0)
    following = pair.start("run twice")
    following.wait_for("the stop", lambda: first_report(pair, "twice").get("state") == "stopped")
    pair.old.write("twice", numbered(0, 9), partition=0)
    following.wait_for("the lag", lambda: first_report(pair, "twice").get("lag") == 10)
    pair.mirror("run twice --until-caught-up --skip-unstorable")
    pair.old.write("twice", ["later"], partition=0)
    following.wait_for("the next record", lambda: pair.new.ends("twice") == [11, 0])
    following.interrupt()


def a_right_that_comes_back_ends_no_copy(pair: RelayedPair) -> None:
    following = pair.start(f"run {written(pair, 'revoked')}")
    pair.follows(following, "revoked")

    def deny(response: Any) -> None:
        response["Responses"][0]["Partitions"][0].update(ErrorCode=KafkaError.TOPIC_AUTHORIZATION_FAILED, Records=b"")

    with pair.relay.changing(FetchResponse=deny):
        following.wait_for("the cause", lambda: "may not read" in following.progress().get("failure", ""))
    pair.old.write("revoked", ["after"])
    pair.follows(following, "revoked")
    following.interrupt()


def a_wait_at_an_open_transaction_is_no_progress(pair: RelayedPair) -> None:
    following, producer = pair.start(f"run {written(pair, 'held')}"), pair.old.transactor()
    pair.follows(following, "held")
    producer.begin_transaction()
    send(producer, "held", ["undecided"])
    following.wait_for("the cause", lambda: "transaction" in first_report(pair, "held").get("cause", ""))
    assert first_report(pair, "held")["idle_ms"] > 90_000
    producer.commit_transaction(TIMEOUT)
    following.wait_for("the recovery", lambda: first_report(pair, "held")["state"] == "copying")
    following.interrupt()


def origins() -> None:
    RelayedPair().check(
        check_notices_a_leader_that_it_cannot_reach,
        a_quota_only_slows_the_copy,
        the_rate_is_limited,
        topics_without_ids_are_fetched_by_name,
        an_older_broker_is_read_over_a_slow_link,
        a_topic_without_an_id_that_is_recreated_is_stopped,
        a_broker_may_list_no_topic_for_a_while,
        tiered_records_are_waited_for_and_never_taken_for_a_gap,
        configs_of_other_products_are_copied,
        old_formats_and_a_gap_at_the_end_are_read,
        each_option_goes_past_its_own_records_and_notes_them,
        a_stopped_partition_follows_its_lag_and_a_second_command,
        a_right_that_comes_back_ends_no_copy,
        a_wait_at_an_open_transaction_is_no_progress,
    )


main(origins)
