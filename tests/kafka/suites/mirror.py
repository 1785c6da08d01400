"""`pilgrimage mirror` copies every committed record of Apache Kafka to the same partition and offset, with any login that it offers."""

import random
import time
from pathlib import Path

from confluent_kafka.admin import (
    AclBinding,
    AclBindingFilter,
    ScramCredentialInfo,
    ScramMechanism,
    UserScramCredentialUpsertion,
)
from drivers import tool
from harness import (
    BINARY,
    PASSWORD,
    TIMEOUT,
    Kafka,
    Node,
    equal,
    free_address,
    http,
    main,
    numbered,
    properties,
    run,
    scram,
    wait_for,
)
from scenarios import NOW, record
from sides import EAGER, Pair, Settings, done, says, send, settled, transact
from wire import Connection, batch

CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
ONE_BATCH = {"linger.ms": 1000, "batch.size": 1 << 20}


def values(pair: Pair, topic: str) -> list[str]:
    return [it.value.decode() for it in pair.new.read(topic)]


def check_lists_what_is_not_copied_and_changes_nothing(pair: Pair) -> None:
    for topic in ("listed.orders", "listed.taken", "unlisted.orders", "__listed.orders"):
        pair.old.create(topic, 2, {"message.timestamp.after.max.ms": 1000})
    pair.node.create("listed.taken")
    pair.node.cli("queue", "set", "packers", "--topic", "listed.taken")
    pair.old.commit("packers", "listed.orders", 0)
    before = set(pair.new.topics())
    printed = pair.mirror("check listed.o*")
    says(printed.stdout + printed.stderr, "listed.orders", "packers")
    assert "unlisted" not in printed.stdout
    printed = pair.mirror("check .*listed.orders").stdout
    assert "unlisted.orders" in printed and "__listed" not in printed, printed
    printed = pair.mirror("check listed.*", [1])
    says(printed.stdout + printed.stderr, "listed.taken")
    pair.mirror("check listed", [1])
    equal(set(pair.new.topics()), before)
    pair.old.write("listed.taken", ["theirs"], partition=0)
    pair.mirror("run listed.taken --until-caught-up", [1])
    equal(pair.new.ends("listed.taken"), [0])


def only_committed_transactions_are_copied(pair: Pair) -> None:
    pair.old.create("ledger")
    first, second = pair.old.transactor(), pair.old.transactor()
    transact(first, "ledger", ["aborted first"], commits=False)
    transact(first, "ledger", ["a", "b"])
    for commits, aborts in ((first, second), (second, first)):
        commits.begin_transaction()
        aborts.begin_transaction()
        for value in "cd":
            send(aborts, "ledger", ["aborted between"])
            send(commits, "ledger", [value])
        pair.old.write("ledger", ["plain"])
        commits.commit_transaction(TIMEOUT)
        aborts.abort_transaction(TIMEOUT)
    settled(pair.old, "ledger", [19])
    first.begin_transaction()
    send(first, "ledger", ["open"])
    transact(second, "ledger", ["behind"])
    pair.copy("ledger")
    expected = ["a", "b", *["c", "d", "plain"] * 2]
    equal(values(pair, "ledger"), expected)

    following = pair.start("run ledger")
    first.commit_transaction(TIMEOUT)
    transact(second, "ledger", ["aborted last"], commits=False)
    settled(pair.old, "ledger", [25])
    pair.follows(following, "ledger")
    equal(values(pair, "ledger"), [*expected, "open", "behind"])
    following.interrupt()


def an_aborted_transaction_may_span_many_fetches(pair: Pair) -> None:
    pair.old.create("bulk")
    producer, noise = pair.old.transactor(), random.Random(1)
    transact(producer, "bulk", ["before"])
    transact(producer, "bulk", ({"value": noise.randbytes(100_000)} for _ in range(400)), commits=False)
    transact(producer, "bulk", ["after"])
    settled(pair.old, "bulk", [405])
    pair.copy("bulk")
    equal(values(pair, "bulk"), ["before", "after"])


def compacted_topics_keep_their_gaps_and_tombstones(pair: Pair) -> None:
    pair.old.create("prices", 1, {"cleanup.policy": "compact", "segment.ms": 60_000, "min.cleanable.dirty.ratio": 0})
    # Kafka rolls a segment by the timestamps of its records.
    minutes = iter(range(NOW - 3600_000, NOW, 120_000))
    for codec in CODECS:
        keys = [f"{codec}-{number}" if number % 3 == 1 else f"shared-{number}" for number in range(30)]
        pair.old.write("prices", ({"key": key, "value": codec * 50} for key in keys), ONE_BATCH | {"compression.type": codec}, timestamp=next(minutes))
    producer = pair.old.transactor()
    transact(producer, "prices", ["aborted"], commits=False, timestamp=next(minutes))
    transact(producer, "prices", ["replaced"], timestamp=next(minutes))
    pair.old.write("prices", ["replaced", {"key": "shared-0", "value": None}], timestamp=next(minutes))
    pair.old.write("prices", ["in the active segment"], timestamp=NOW + 600_000)
    wait_for("Kafka's cleaner", lambda: len(pair.old.read("prices")) == 10 * len(CODECS) + 20 + 2)
    pair.copy("prices")
    equal(pair.new.configs("prices")["cleanup.policy"], "compact")


def every_codec_is_read_in_small_and_large_batches(pair: Pair) -> None:
    # Kafka compresses these again with Java's libraries, whose framing differs from librdkafka's.
    topics = {f"codec.java-{codec}": ("none", {"compression.type": codec}) for codec in CODECS[1:]}
    topics |= {f"codec.{codec}": (codec, {}) for codec in CODECS}
    for topic, (codec, configs) in topics.items():
        pair.old.create(topic, 1, configs)
        pair.old.write(topic, [it * 20 for it in numbered(0, 20)], {"compression.type": codec, "batch.num.messages": 1})
        pair.old.write(topic, [it * 5 for it in numbered(20, 5020)], {"compression.type": codec} | ONE_BATCH)
    pair.copy(*topics)


def a_batch_may_unpack_to_more_than_a_node_accepts_at_once(pair: Pair) -> None:
    pair.old.create("dense", 1)
    settings = {"compression.type": "zstd", "batch.size": 90 << 20, "message.max.bytes": 90 << 20, "linger.ms": 3000}
    pair.old.write("dense", [f"{it:010}" * 1000 for it in range(4000)], settings)
    pair.copy("dense")


def unusual_records_keep_their_bytes(pair: Pair) -> None:
    pair.old.create("unusual", 1, {"max.message.bytes": 3 << 20, "retention.ms": -1})
    records = [{"key": key, "value": value} for key in (None, b"", b"\0\xff") for value in (None, b"", b"\xff\0")]
    records += [{"value": "headers", "headers": [("", b"no name"), ("null", None), ("empty", b""), ("twice", b"1"), ("twice", b"\xff")]}]
    records += [{"value": "not a delay", "headers": [("deliver-at", b"front door")]}, {"headers": [("trace", b"t" * 70_000)]}]
    records += [{"value": "time", "timestamp": at} for at in (NOW, 1, NOW + 600_000, NOW - 10**11)]
    records += [{"key": b"k" * (64 << 10)}, {"value": random.Random(1).randbytes(2_000_000)}, {"value": "last"}]
    pair.old.write("unusual", records)
    pair.copy("unusual")
    equal(len(pair.new.read("unusual")), len(records))


def a_record_without_a_timestamp_gets_0(pair: Pair) -> None:
    pair.old.create("timeless")
    data = [{"Name": "timeless", "PartitionData": [{"Records": batch(record(at=-1))}]}]
    Connection(pair.kafka.address).call("Produce", 9, Acks=1, TopicData=data)
    (original,) = pair.old.read("timeless")
    pair.mirror("run timeless --until-caught-up")
    equal(pair.new.read("timeless"), [original._replace(timestamp=0)])


def append_times_are_kept_and_apply_again_after_the_move(pair: Pair) -> None:
    pair.old.create("stamped", 1, {"message.timestamp.type": "LogAppendTime"})
    for codec in CODECS:
        pair.old.write("stamped", [{"value": codec * 50, "timestamp": at} for at in (1000, 3000, 2000)], {"compression.type": codec})
    pair.copy("stamped")
    pair.mirror("move --topic stamped")
    pair.compare("stamped")
    pair.new.write("stamped", ["here"], timestamp=1000)
    assert all(NOW <= it.timestamp <= time.time() * 1000 for it in pair.new.read("stamped"))
    equal(pair.new.configs("stamped")["message.timestamp.type"], "LogAppendTime")


def retention_keeps_all_that_kafka_has(pair: Pair) -> None:
    limit, segment, noise = 100_000, 4 << 20, random.Random(1)
    pair.old.create("bounded", 1, {"retention.bytes": limit, "segment.bytes": segment})
    records = [{"value": noise.randbytes(500) * 2} for _ in range(14_000)]
    pair.old.write("bounded", records, {"compression.type": "lz4"})
    wait_for("Kafka's retention", lambda: pair.old.starts("bounded") != [0])
    assert len(pair.old.read("bounded")) * 500 > 10 * limit
    pair.mirror("run bounded --until-caught-up")
    # Once this topic has been trimmed, retention has had its turn with the copy too.
    pair.node.create("control", retention_bytes=limit)
    pair.new.write("control", records)
    wait_for("our retention", lambda: pair.new.starts("control") != [0])
    pair.compare("bounded")
    configs = pair.new.configs("bounded")
    # The second is the broker's default.
    equal((configs["retention.bytes"], configs["retention.ms"]), (str(limit + segment), "-1"))


def a_start_within_a_batch_is_kept(pair: Pair) -> None:
    for topic, codec, start in (("trimmed.plain", "none", 37), ("trimmed.lz4", "lz4", 37), ("trimmed.empty", "none", 100)):
        pair.old.create(topic)
        pair.old.write(topic, numbered(0, 100), ONE_BATCH | {"compression.type": codec})
        pair.old.trim(topic, start)
        pair.copy(topic)
        equal((pair.new.starts(topic), values(pair, topic)), ([start], numbered(start, 100)))


def new_topics_and_partitions_are_followed(pair: Pair) -> None:
    topics = {"growing.plain": {}, "growing.compacted": {"cleanup.policy": "compact"}}
    for topic, configs in topics.items():
        pair.old.create(topic, 2, configs)
        pair.old.write(topic, numbered(0, 100))
    following = pair.start("run growing.*")
    pair.follows(following, *topics)
    for topic in topics:
        pair.old.grow(topic, 5)
        pair.old.write(topic, numbered(100, 300))
    pair.old.create("growing.late")
    pair.old.write("growing.late", numbered(0, 10))
    pair.follows(following, *topics, "growing.late")
    expected = {"copied": 610, "lag": 0, "partitions": 11, "stopped": 0, "retrying": 0}
    following.wait_for(f"the progress {expected}", lambda: expected.items() <= following.progress().items())
    following.stop()
    pair.old.write("growing.late", numbered(10, 17))
    expected = {"topic": "growing.late", "state": "mirrored", "partitions": 1, "lag": 7, "groups_at_kafka": [], "moved_groups": [], "problem": None}
    status = pair.status("growing.late")
    equal((status.pop("report")["state"], status), ("ended", expected))


def records() -> None:
    Pair(Kafka(EAGER | {"log.retention.ms": -1}), Node()).check(
        check_lists_what_is_not_copied_and_changes_nothing,
        only_committed_transactions_are_copied,
        an_aborted_transaction_may_span_many_fetches,
        compacted_topics_keep_their_gaps_and_tombstones,
        every_codec_is_read_in_small_and_large_batches,
        a_batch_may_unpack_to_more_than_a_node_accepts_at_once,
        unusual_records_keep_their_bytes,
        a_record_without_a_timestamp_gets_0,
        append_times_are_kept_and_apply_again_after_the_move,
        retention_keeps_all_that_kafka_has,
        a_start_within_a_batch_is_kept,
        new_topics_and_partitions_are_followed,
    )


SECRET = "the secret of the mirror"
PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule"
# The listeners of Kafka beside its plain one.
PROTOCOLS = {"TLS": "SSL", "MUTUAL": "SSL", "SASL": "SASL_PLAINTEXT", "BOTH": "SASL_SSL"}


def store(role: str, file: str, kind: str = "") -> Settings:
    return {f"ssl.{role}store.location": file, f"ssl.{role}store.password": "changeit"} | ({f"ssl.{role}store.type": kind} if kind else {})


def make_stores() -> None:
    """Converts the certificates of a secure node, with the tools that a user of Kafka would take."""
    run([BINARY, "tls", "client", "mirror"])
    for name, pem in (("server", "tls/server"), ("client", "tls/client-mirror")):
        run(f"openssl pkcs12 -export -in {pem}.pem -inkey {pem}-key.pem -name {name} -out {name}.p12 -passout pass:changeit".split())
    for kind, file in (("JKS", "trust.jks"), ("PKCS12", "trust.p12")):
        run(f"keytool -importcert -noprompt -file tls/ca.pem -keystore {file} -storetype {kind} -storepass changeit".split())
    convert = "keytool -importkeystore -srckeystore client.p12 -srcstorepass changeit -deststorepass changeit"
    run(f"{convert} -destkeystore client.jks -deststoretype JKS -srcalias client -destkeypass another".split())
    run(f"{convert} -destkeystore java.p12 -deststoretype PKCS12".split())
    Path("client.pem").write_text(Path("tls/client-mirror-key.pem").read_text() + Path("tls/client-mirror.pem").read_text())


def secure_pair() -> tuple[Pair, dict[str, str]]:
    """On both sides, the user `mirror` has only the rights that the guide lists. Also returns the addresses of Kafka's listeners."""
    node = Node(secure=True)
    make_stores()
    addresses = {name: free_address() for name in ("CLIENT", "CONTROLLER", *PROTOCOLS)}
    protocols = dict.fromkeys(addresses, "PLAINTEXT") | PROTOCOLS
    settings = store("key", "server.p12", "PKCS12") | store("trust", "trust.jks") | {
        "listeners": ",".join(f"{name}://{address}" for name, address in addresses.items()),
        "listener.security.protocol.map": ",".join(map(":".join, protocols.items())),
        "controller.quorum.voters": f"1@{addresses['CONTROLLER']}",
        "listener.name.mutual.ssl.client.auth": "required",
        "ssl.principal.mapping.rules": "RULE:^.*CN=([^,]*).*$/$1/",
        "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:ANONYMOUS",
    }
    for listener in ("sasl", "both"):
        settings[f"listener.name.{listener}.plain.sasl.jaas.config"] = f'{PLAIN} required user_mirror="{SECRET}";'
        for bits in (256, 512):
            settings[f"listener.name.{listener}.scram-sha-{bits}.sasl.jaas.config"] = "org.apache.kafka.common.security.scram.ScramLoginModule required;"
    kafka = Kafka(settings)
    kafka.address = addresses["CLIENT"]
    admin = {"security.protocol": "SASL_SSL", "ssl.ca.location": "tls/ca.pem", "sasl.mechanism": "PLAIN", "sasl.username": "admin", "sasl.password": PASSWORD}
    pair = Pair(kafka, node, settings=admin)
    for mechanism in (ScramMechanism.SCRAM_SHA_256, ScramMechanism.SCRAM_SHA_512):
        done(pair.old.admin.alter_user_scram_credentials([UserScramCredentialUpsertion("mirror", ScramCredentialInfo(mechanism, 4096), SECRET.encode())]))
    rights = [("topic", "secure.", "prefixed", it) for it in ("describe", "read", "describe_configs")]
    rights += [("topic", "*", "literal", "describe"), ("group", "*", "literal", "describe"), ("broker", "kafka-cluster", "literal", "describe")]
    done(pair.old.admin.create_acls([AclBinding(*it[:3], "User:mirror", "*", it[3], "allow") for it in rights]))

    def as_user(key: str) -> list[object]:
        return ["env", f"PILGRIMAGE_TOKEN={key}", BINARY, "--url", node.url, "--ca-file", "tls/ca.pem"]

    pair.program = as_user(node.login("mirror")[1])
    add = [*as_user(node.post("/v1/api-keys", {"user": "admin", "name": "rights"})["key"]), "acl", "add", "mirror", "--allow"]
    run([*add, "create,alter,write,read", "--topic", "secure.*"])
    run([*add, "read", "--group", "readers"])
    return pair, addresses


def logins() -> None:
    pair, addresses = secure_pair()
    pem = {"ssl.truststore.type": "PEM", "ssl.truststore.location": "tls/ca.pem"}
    plain = {"sasl.mechanism": "PLAIN", "sasl.jaas.config": f'{PLAIN} required \\\n  username="mirror" \\\n  password="{SECRET}";'}
    java_logins = {
        "tls-jks": ("TLS", store("trust", "trust.jks")),
        "mutual-jks": ("MUTUAL", store("trust", "trust.jks") | store("key", "client.jks") | {"ssl.key.password": "another"}),
        "mutual-pkcs12": ("MUTUAL", store("trust", "trust.p12", "PKCS12") | store("key", "java.p12", "PKCS12")),
        # Since Java 9, keytool writes PKCS12 by default, and Java reads it although the type is JKS.
        "mutual-untyped": ("MUTUAL", store("trust", "trust.p12") | store("key", "client.p12")),
        "mutual-pem": ("MUTUAL", pem | {"ssl.keystore.type": "PEM", "ssl.keystore.location": "client.pem"}),
        "plain": ("SASL", plain),
        "plain-tls": ("BOTH", pem | plain),
        "scram-256": ("SASL", scram("mirror", SECRET, "SCRAM-SHA-256")),
        "scram-512": ("BOTH", scram("mirror", SECRET)),
    }
    librdkafka = {"ssl.ca.location": "tls/ca.pem"}
    other_logins = {
        "librdkafka-mutual": ("MUTUAL", librdkafka | {"ssl.certificate.location": "tls/client-mirror.pem", "ssl.key.location": "tls/client-mirror-key.pem"}),
        "librdkafka-scram": ("BOTH", librdkafka | {"sasl.mechanisms": "SCRAM-SHA-512", "sasl.username": "mirror", "sasl.password": SECRET}),
    }

    def file(listener: str, settings: Settings) -> str:
        return properties("login", settings | {"bootstrap.servers": addresses[listener], "security.protocol": PROTOCOLS[listener]})

    def each_login_copies(pair: Pair) -> None:
        for name, (listener, settings) in (java_logins | other_logins).items():
            topic, origin = f"secure.{name}", file(listener, settings | {"interceptor.classes": ""})
            pair.old.create(topic)
            pair.old.write(topic, numbered(0, 10))
            if name in java_logins:
                says(run(tool("TopicCommand", addresses[listener], f"--list --command-config {origin}")), topic)
            pair.mirror(f"run {topic} --until-caught-up", origin=origin)
            pair.compare(topic)

    def the_listed_rights_suffice_for_a_move(pair: Pair) -> None:
        pair.old.create("secure.moved")
        pair.old.write("secure.moved", numbered(0, 10))
        pair.old.commit("readers", "secure.moved", 4)
        origin = file("SASL", plain | {"ssl.provider": "Conscrypt"})
        checked = pair.mirror("check secure.moved", origin=origin)
        says(checked.stderr, "warning", "ssl.provider")
        says(checked.stdout, "ACL")
        assert "lacks" not in checked.stdout
        denial = pair.node.post("/v1/acls", {"principal": "mirror", "effect": "deny", "operations": ["create"], "resource": "topic", "name": "secure.moved"})
        says(pair.mirror("check secure.moved", [1], origin).stdout, "cannot be copied", "rights on it: create")
        http("DELETE", f"{pair.node.url}/v1/acls/{denial['id']}")
        for line in ("run secure.moved --until-caught-up", "move --group readers --topic secure.moved", "status secure.moved"):
            pair.mirror(line, origin=origin)
        equal(pair.new.committed("readers"), {("secure.moved", 0): (4, "")})

    def a_login_that_cannot_work_is_refused(pair: Pair) -> None:
        pair.old.create("secure.refused")
        run([BINARY, "tls", "init", "--dir", "other"])
        for listener, settings, cause in (
            ("BOTH", scram("mirror", "a wrong password"), "uthentication"),
            ("TLS", pem | {"ssl.truststore.location": "other/ca.pem"}, "certificate"),
            ("MUTUAL", pem, "ertificate"),
            ("TLS", store("trust", "trust.p12", "PKCS12") | {"ssl.truststore.password": "a wrong password"}, "ssl.truststore.password"),
            *(("SASL", {"sasl.mechanism": it}, it) for it in ("GSSAPI", "OAUTHBEARER", "AWS_MSK_IAM")),
        ):
            refusal = pair.mirror("run secure.refused --until-caught-up", [1, 2], file(listener, settings)).stderr
            says(refusal, cause)
            assert "a wrong password" not in refusal
        assert "secure.refused" not in pair.new.topics()

    def check_fetches_with_the_login(pair: Pair) -> None:
        pair.old.create("secure.unread")
        done(pair.old.admin.create_acls([AclBinding("topic", "secure.unread", "literal", "User:mirror", "*", "read", "deny")]))
        wait_for("the denial", lambda: "may not read" in pair.mirror("check secure.unread", [0, 1], file("SASL", plain)).stdout)
        pair.mirror("check secure.unread", [1], file("SASL", plain))

    def a_login_that_may_not_see_all_topics_moves_no_group(pair: Pair) -> None:
        for topic in ("secure.clicks", "totals-sums-changelog"):
            pair.old.create(topic)
        pair.old.commit("totals", "secure.clicks", 0)
        origin = file("SASL", plain)
        pair.mirror("run secure.clicks --until-caught-up", origin=origin)
        done(pair.old.admin.create_acls([AclBinding("topic", "totals-", "prefixed", "User:mirror", "*", "all", "deny")]))
        wait_for("the denial", lambda: "hide topics" in pair.mirror("check secure.clicks", origin=origin).stdout)
        says(pair.mirror("move --group totals", [1], origin).stderr, "hide topics", "--force=hidden-topics")
        equal(pair.new.committed("totals"), {})

    def a_login_that_may_not_see_all_groups_moves_no_topic(pair: Pair) -> None:
        pair.old.create("secure.hidden")
        origin = file("SASL", plain)
        pair.mirror("run secure.hidden --until-caught-up", origin=origin)
        on_the_cluster = AclBindingFilter("broker", None, "any", None, None, "any", "any")
        done(pair.old.admin.delete_acls([on_the_cluster]))
        wait_for("the ACL to be deleted", lambda: not pair.old.admin.describe_acls(on_the_cluster).result(TIMEOUT))
        says(pair.mirror("move --topic secure.hidden", [1], origin).stderr, "Describe", "cluster")
        for force in ("--force", "--force=hidden-topics"):
            says(pair.mirror(f"move --topic secure.hidden {force}", [1], origin).stderr, "--force=hidden-groups")
        pair.mirror("move --topic secure.hidden --force=hidden-topics,hidden-groups", origin=origin)

    pair.check(
        each_login_copies,
        the_listed_rights_suffice_for_a_move,
        a_login_that_cannot_work_is_refused,
        check_fetches_with_the_login,
        a_login_that_may_not_see_all_topics_moves_no_group,
        a_login_that_may_not_see_all_groups_moves_no_topic,
    )


main(records, logins)
