"""`pilgrimage mirror move` hands over groups and topics so that no record is skipped or repeated, and refuses any other move."""

import re

from confluent_kafka import TopicPartition
from drivers import NEW_PROTOCOL, consumer, prints
from harness import (
    ROOT,
    TIMEOUT,
    Kafka,
    Node,
    equal,
    main,
    numbered,
    run,
    wait_for,
)
from sides import EAGER, Pair, Settings, repeating, says, send, transact


def mirrored(pair: Pair, *topics: str) -> None:
    for topic in topics:
        pair.old.create(topic)
        pair.old.write(topic, numbered(0, 20))
    pair.copy(*topics)


def is_writable(pair: Pair, topic: str) -> bool:
    try:
        pair.node.post(f"/v1/topics/{topic}/records", {"records": [{"value": "here"}]})
    except OSError as error:
        says(str(error), "conflict")
        return False
    return True


def refused(pair: Pair, line: str, *cause: str) -> None:
    """A refusal must name its cause, and move none of the groups and topics."""
    groups = re.findall(r"--group (\S+)", line)
    before = [pair.new.committed(it) for it in groups]
    says(pair.mirror(f"move {line} --timeout 8s", [1]).stderr.partition("error: ")[2], *cause)
    equal([pair.new.committed(it) for it in groups], before)
    equal([it for it in re.findall(r"--topic (\S+)", line) if is_writable(pair, it)], [])


def consumer_continues(pair: Pair, name: str, settings: Settings) -> None:
    topic, settings = f"{name}.orders", settings | {"group.id": name, "isolation.level": "read_committed", "auto.offset.reset": "none"}
    pair.old.create(topic, 3)
    for partition in range(3):
        pair.old.commit(name, topic, 0, partition=partition)
    producer = pair.old.transactor()
    transact(producer, topic, numbered(0, 100))
    transact(producer, topic, numbered(900, 950), commits=False)
    pair.mirror(f"run {topic} --until-caught-up")
    transact(producer, topic, numbered(100, 200))
    reader = consumer("java", pair.old.address, topic, settings)
    prints(reader, numbered(0, 200))
    refused(pair, f"--group {name}", name, "member")
    equal(pair.status(topic)["groups_at_kafka"], [name])

    # This move waits for the member to leave. Nothing else copies the rest.
    move = pair.start(f"move --group {name} --timeout {TIMEOUT}s")
    before = reader.finish()
    transact(producer, topic, numbered(200, 300))
    move.ends_with(0)
    equal(pair.new.committed(name), pair.old.committed(name))
    status = pair.status(topic)
    equal((status["state"], status["groups_at_kafka"], status["moved_groups"]), ("mirrored", [], [name]))
    reader = consumer("java", pair.new.address, topic, settings)
    transact(producer, topic, numbered(300, 400))
    pair.mirror(f"move --topic {topic}")
    pair.compare(topic)
    transact(pair.new.transactor(), topic, numbered(400, 500))
    prints(reader, numbered(200, 500))
    equal(sorted(before + reader.finish()), numbered(0, 500))


def a_classic_group_skips_and_repeats_nothing(pair: Pair) -> None:
    consumer_continues(pair, "classic", {})


def a_group_of_the_consumer_protocol_skips_and_repeats_nothing(pair: Pair) -> None:
    consumer_continues(pair, "modern", NEW_PROTOCOL)


def a_repeated_move_keeps_metadata_and_never_rewinds(pair: Pair) -> None:
    mirrored(pair, "repeat.in", "repeat.out")
    # MirrorMaker leaves out groups with such names.
    group = "connect-sink"
    pair.old.commit(group, "repeat.in", 7, '{"place": "Lodz"}')
    line = f"move --group {group} --topic repeat.out"
    interrupted = pair.start(line)
    wait_for("the first of the move's changes", lambda: pair.new.committed(group), 0.005)
    interrupted.kill()
    pair.mirror(line)
    equal(pair.new.committed(group), {("repeat.in", 0): (7, '{"place": "Lodz"}')})
    pair.new.commit(group, "repeat.in", 15, "further")
    assert is_writable(pair, "repeat.out")
    pair.mirror(line)
    equal((pair.new.committed(group), pair.new.ends("repeat.out")), ({("repeat.in", 0): (15, "further")}, [21]))
    equal((pair.status("repeat.out")["state"], is_writable(pair, "repeat.in")), ("moved", False))


def an_unknown_group_is_refused(pair: Pair) -> None:
    mirrored(pair, "known")
    refused(pair, "--group misspelt --topic known", "misspelt")


def a_group_with_an_unmirrored_topic_needs_force(pair: Pair) -> None:
    mirrored(pair, "half.copied")
    pair.old.create("half.left")
    pair.old.commit("halves", "half.copied", 5)
    pair.old.commit("halves", "half.left", 0)
    refused(pair, "--group halves", "halves", "half.left")
    pair.mirror("move --group halves --force")
    equal(pair.new.committed("halves"), {("half.copied", 0): (5, "")})


def a_group_whose_unread_records_are_gone_here_is_refused(pair: Pair) -> None:
    mirrored(pair, "expired")
    pair.old.commit("slow", "expired", 5)
    pair.new.trim("expired", 6)
    for force in ("", "--force"):
        refused(pair, f"--group slow {force}", "slow", "expired")
    pair.old.commit("slow", "expired", 6)
    pair.mirror("move --group slow")


def a_group_that_is_further_here_is_refused(pair: Pair) -> None:
    mirrored(pair, "tried")
    pair.old.commit("eager", "tried", 5)
    pair.new.commit("eager", "tried", 12)
    refused(pair, "--group eager", "eager", "tried")


def a_topic_with_a_reader_at_kafka_needs_force(pair: Pair) -> None:
    mirrored(pair, "shared")
    pair.old.commit("forgotten", "shared", 5)
    refused(pair, "--topic shared", "shared", "forgotten")
    pair.mirror("move --topic shared --force")
    assert is_writable(pair, "shared")


def a_topic_that_is_still_written_is_refused(pair: Pair) -> None:
    mirrored(pair, "written")
    producer = pair.old.producer()
    with repeating(lambda step: send(producer, "written", [str(step)])):
        for force in ("", "--force"):
            refused(pair, f"--topic written {force}", "still written")
    following = pair.start("run written")
    pair.follows(following, "written")
    pair.mirror("move --topic written")
    following.ends_with(0)
    pair.compare("written")
    send(producer, "written", ["too late"])
    assert pair.status("written", 1)["problem"]


def an_open_transaction_is_refused(pair: Pair) -> None:
    mirrored(pair, "open.in", "open.out")
    pair.old.commit("relay", "open.in", 5)
    producer, member = pair.old.transactor(), pair.old.consumer("relay")
    producer.begin_transaction()
    send(producer, "open.out", ["undecided"])
    producer.send_offsets_to_transaction([TopicPartition("open.in", 0, 6)], member.consumer_group_metadata(), TIMEOUT)
    member.close()
    says(pair.mirror("run open.out --until-caught-up").stdout, "lag 1 ", "open transactions")
    refused(pair, "--topic open.out", "open.out", "transaction")
    refused(pair, "--group relay", "relay", "transaction")
    producer.commit_transaction(TIMEOUT)
    pair.mirror("move --group relay --topic open.out")
    equal(pair.new.committed("relay"), {("open.in", 0): (6, "")})
    pair.compare("open.out")


def a_streams_application_moves_only_with_its_state(pair: Pair) -> None:
    mirrored(pair, "clicks")
    pair.old.create("counter-sums-changelog")
    pair.old.commit("counter", "clicks", 5)
    refused(pair, "--group counter", "Streams", "counter-sums-changelog")
    pair.copy("counter-sums-changelog")
    refused(pair, "--group counter", "--topic 'counter-*'")
    pair.mirror("move --group counter --topic counter-*")
    assert is_writable(pair, "counter-sums-changelog")


def the_state_of_another_application_does_not_move(pair: Pair) -> None:
    mirrored(pair, "views", "ranker-top-changelog", "ranker-v2-top-changelog")
    for group in ("ranker", "ranker-v2"):
        pair.old.commit(group, "views", 5)
    says(pair.mirror("move --group ranker --topic ranker-*", [1]).stderr, "ranker-v2-top-changelog holds state of group ranker-v2")
    assert not is_writable(pair, "ranker-v2-top-changelog")
    pair.mirror("move --group ranker --topic ranker-top-changelog")


def a_sink_connector_moves_only_with_the_topics_of_its_workers(pair: Pair) -> None:
    topics = ("workers-configs", "workers-offsets", "workers-status")
    mirrored(pair, "lines", *topics)
    pair.old.commit("connect-files", "lines", 5)
    printed = pair.mirror("check lines")
    says(printed.stdout + printed.stderr, "Kafka Connect", *topics)
    refused(pair, "--group connect-files", "Kafka Connect", ",".join(topics))
    pair.mirror(f"move --group connect-files --topic {','.join(topics)}")


def a_moved_group_misses_no_record_of_a_partition_that_was_empty(pair: Pair) -> None:
    pair.old.create("rare")
    pair.old.commit("patient", "rare", 0)
    pair.copy("rare")
    pair.mirror("move --group patient")
    pair.old.write("rare", numbered(0, 20))
    pair.old.trim("rare", 10)
    says(pair.mirror("run rare --until-caught-up", [1]).stderr, "deleted the offsets from 0 to 9")


def a_moved_group_that_goes_on_at_kafka_reads_there_again(pair: Pair) -> None:
    mirrored(pair, "returned")
    pair.old.commit("undecided", "returned", 5)
    pair.mirror("move --group undecided")
    pair.old.commit("undecided", "returned", 9)
    equal(pair.status("returned")["groups_at_kafka"], ["undecided"])
    refused(pair, "--topic returned", "undecided")


def a_mirror_that_keeps_less_than_kafka_needs_force(pair: Pair) -> None:
    mirrored(pair, "shortened")
    pair.node.cli("topic", "alter", "shortened", "--retention", "1h")
    says(pair.mirror("check shortened").stdout, "retention_ms")
    refused(pair, "--topic shortened", "retention_ms")
    pair.old.commit("overlooked", "shortened", 5)
    for force in ("--force", "--force=retention"):
        refused(pair, f"--topic shortened {force}", "overlooked", "--force=readers")
    says(pair.mirror("move --topic shortened --force=retention --force=readers").stderr, "retention_ms", "overlooked")


def a_topic_that_is_recreated_at_kafka_after_its_move_is_reported(pair: Pair) -> None:
    mirrored(pair, "revived")
    pair.mirror("move --topic revived")
    pair.old.delete("revived")
    assert not pair.status("revived")["problem"]
    pair.old.create("revived")
    pair.old.write("revived", ["too late"])
    says(pair.status("revived", 1)["problem"], "recreated")


def a_name_that_matches_nothing_fails(pair: Pair) -> None:
    mirrored(pair, "spelt")
    for line in ("status splet", "check spelt splet", "run spelt splet --until-caught-up", "move --topic splet"):
        ended = pair.mirror(line, [1])
        says(ended.stdout + ended.stderr, "matches splet")
    pair.old.create("uncopied")
    pair.old.commit("elsewhere", "uncopied", 0)
    refused(pair, "--group elsewhere --force", "uncopied")


def a_mirror_can_be_made_writable_without_kafka(pair: Pair) -> None:
    mirrored(pair, "orphan")
    pair.kafka.kill()
    (command,) = re.findall(r"`(curl -X POST .*?)`", (ROOT / "src/docs/from_kafka.md").read_text())
    run([*command.replace("localhost:8080", pair.node.url).replace("TOPIC", "orphan").split(), "--fail"])
    assert is_writable(pair, "orphan")
    equal(pair.node.values("orphan"), [*numbered(0, 20), "here"])


def moves() -> None:
    Pair(Kafka(EAGER), Node()).check(
        a_classic_group_skips_and_repeats_nothing,
        a_group_of_the_consumer_protocol_skips_and_repeats_nothing,
        a_repeated_move_keeps_metadata_and_never_rewinds,
        an_unknown_group_is_refused,
        a_group_with_an_unmirrored_topic_needs_force,
        a_group_whose_unread_records_are_gone_here_is_refused,
        a_group_that_is_further_here_is_refused,
        a_topic_with_a_reader_at_kafka_needs_force,
        a_topic_that_is_still_written_is_refused,
        an_open_transaction_is_refused,
        a_streams_application_moves_only_with_its_state,
        the_state_of_another_application_does_not_move,
        a_sink_connector_moves_only_with_the_topics_of_its_workers,
        a_moved_group_misses_no_record_of_a_partition_that_was_empty,
        a_moved_group_that_goes_on_at_kafka_reads_there_again,
        a_mirror_that_keeps_less_than_kafka_needs_force,
        a_topic_that_is_recreated_at_kafka_after_its_move_is_reported,
        a_name_that_matches_nothing_fails,
        a_mirror_can_be_made_writable_without_kafka,
    )


main(moves)
