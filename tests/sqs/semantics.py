"""What AWS documents. Each case takes a client and uses queues of its own, so that all can share a server."""

import hashlib
import json
import time
import uuid
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from common import (
    COUNTS,
    MIB,
    Queue,
    bodies,
    create,
    entries,
    fifo,
    identity,
    outcome,
    refused,
    text,
)
from harness import equal, numbered, wait_for

CASES: list[Callable[[Any], None]] = []
case = CASES.append

TYPED = {
    "shop.city": text("Zürich"),
    "shop.id": text("7", "String.a,b=c"),
    "Price": text("-1.5", "Number"),
    "price": text("12345678901234567890", "Number.long"),
    "raw": {"DataType": "Binary.gif", "BinaryValue": bytes(range(256))},
    "readable": {"DataType": "Binary", "BinaryValue": b"text"},
}
TRACE = {"AWSTraceHeader": text("Root=1-67891233-abcdef012345678912345678")}


def md5(attributes: dict[str, Any]) -> str:
    def sized(field: bytes) -> bytes:
        return len(field).to_bytes(4, "big") + field

    digest = hashlib.md5()
    for name, it in sorted(attributes.items()):
        value = b"\2" + sized(it["BinaryValue"]) if "BinaryValue" in it else b"\1" + sized(it["StringValue"].encode())
        digest.update(sized(name.encode()) + sized(it["DataType"].encode()) + value)
    return digest.hexdigest()


def results(response: Any) -> dict[str, object]:
    return {it["Id"]: "ok" for it in response["Successful"]} | {it["Id"]: (it["Code"], it["SenderFault"]) for it in response.get("Failed", [])}


@case
def queues_have_defaults_and_keep_changes(sqs: Any) -> None:
    began = int(time.time())
    queue = Queue(sqs, sqs.create_queue(QueueName="defaults")["QueueUrl"])
    names = ["DelaySeconds", "MaximumMessageSize", "MessageRetentionPeriod", "ReceiveMessageWaitTimeSeconds", "VisibilityTimeout"]
    expected = dict(zip(names, ["0", str(MIB), "345600", "0", "30"], strict=True)) | dict.fromkeys(COUNTS, "0") | {"QueueArn": queue.arn}
    found = queue.attributes()
    equal({name: found.get(name) for name in expected}, expected)
    assert began - 1 <= int(found["CreatedTimestamp"]) <= int(found["LastModifiedTimestamp"]) <= time.time() + 1
    changed = dict(zip(names, ["1", "2048", "3000", "4", "0"], strict=True))
    for name, value in changed.items():
        queue.set(**{name: value})
    create(sqs, "defaults", **changed)
    sqs.create_queue(QueueName="defaults")
    with refused("InvalidAttributeValue"):
        queue.set(DelaySeconds=9, VisibilityTimeout=-1)
    equal(queue.attributes(*names), changed)


@case
def queues_are_listed_by_prefix_in_pages(sqs: Any) -> None:
    for name in ("list-a", "list-b", "list-c", "List-a"):
        create(sqs, name)
    pages = sqs.get_paginator("list_queues").paginate(QueueNamePrefix="list-", PaginationConfig={"PageSize": 2})
    equal([[Queue(sqs, url).name for url in page["QueueUrls"]] for page in pages], [["list-a", "list-b"], ["list-c"]])
    equal(sqs.list_queues(QueueNamePrefix="list-z").get("QueueUrls", []), [])


@case
def tags_are_added_replaced_and_removed(sqs: Any) -> None:
    queue = Queue(sqs, sqs.create_queue(QueueName="tagged", tags={"team": "shop", "Team": "é", "old": "x"})["QueueUrl"])
    queue.tag_queue(Tags={"team": "mail", "new": ""})
    queue.untag_queue(TagKeys=["old", "unknown"])
    queue.set(VisibilityTimeout=5)
    equal(queue.list_queue_tags()["Tags"], {"team": "mail", "Team": "é", "new": ""})


@case
def a_deleted_queue_leaves_nothing_to_its_successor(sqs: Any) -> None:
    queue = fifo(sqs)
    queue.tag_queue(Tags={"a": "b"})
    queue.send("old", MessageGroupId="g", MessageDeduplicationId="d")
    old = queue.one()
    queue.delete_queue()
    with refused("QueueDoesNotExist"):
        sqs.get_queue_url(QueueName=queue.name)
    fifo(sqs, queue.name).send("new", MessageGroupId="g", MessageDeduplicationId="d")
    new = queue.one()
    equal((new["Body"], queue.list_queue_tags().get("Tags", {})), ("new", {}))
    assert new["MessageId"] != old["MessageId"]
    outcome(lambda: queue.delete(old))
    queue.has(0, 1)


@case
def a_purge_removes_messages_in_every_state(sqs: Any) -> None:
    queue = create(sqs)
    for delay in (0, 0, 900):
        queue.send(DelaySeconds=delay)
    queue.one()
    queue.has(1, 1, 1)
    queue.purge_queue()
    queue.has(0)
    queue.send("later")
    equal(bodies(queue.take(1) + queue.receive()), ["later"])


@case
def bodies_are_exact(sqs: Any) -> None:
    queue = create(sqs)
    # The last takes 3 MiB in boto3's JSON.
    for body in (" ", "null", '"a"', '{ "a": 1.10 }\n', "<&>\\\t\r\n", "\x7f\ud7ff\ufffd\U0010ffff", "AP8=", "🍵" * (MIB // 4)):
        sent, message, digest = queue.send(body), queue.one(), hashlib.md5(body.encode()).hexdigest()
        equal((message["Body"], message["MD5OfBody"], sent["MD5OfMessageBody"]), (body, digest, digest))
        equal((message["MessageId"], message.get("MessageAttributes", {})), (str(uuid.UUID(sent["MessageId"])), {}))


@case
def attributes_keep_their_types_and_sums(sqs: Any) -> None:
    queue = create(sqs, VisibilityTimeout=0)
    sent = queue.send(MessageAttributes=TYPED, MessageSystemAttributes=TRACE)
    equal((sent["MD5OfMessageAttributes"], sent["MD5OfMessageSystemAttributes"]), (md5(TYPED), md5(TRACE)))
    for names, kept in ((["All"], TYPED), ([".*"], TYPED), (["shop.*", "Price"], ["shop.city", "shop.id", "Price"]), (["shop"], []), ([], [])):
        message, expected = queue.one(MessageAttributeNames=names), {name: TYPED[name] for name in kept}
        equal((message.get("MessageAttributes", {}), message.get("MD5OfMessageAttributes")), (expected, md5(expected) if kept else None))
    equal(queue.one(MessageSystemAttributeNames=list(TRACE))["Attributes"], {"AWSTraceHeader": TRACE["AWSTraceHeader"]["StringValue"]})
    equal(queue.receive_message(AttributeNames=["ApproximateReceiveCount"], WaitTimeSeconds=20)["Messages"][0]["Attributes"], {"ApproximateReceiveCount": "7"})


@case
def no_attribute_name_has_a_meaning(sqs: Any) -> None:
    queue = create(sqs)
    headers = {"deliver-after": "1h", "Deliver-At": "never", "redriven-for": "other", "content-type": "application/json", "dead-letter-offset": "7"}
    attributes = {name: text(value) for name, value in headers.items()}
    sent, message = queue.send("{", MessageAttributes=attributes), queue.one()
    equal((message["MessageId"], message["Body"], message["MessageAttributes"]), (sent["MessageId"], "{", attributes))


@case
def batches_have_a_result_for_each_entry(sqs: Any) -> None:
    queue, good = create(sqs), {f"e{it}": "ok" for it in range(1, 10)}
    batch = entries({"MessageBody": "\0"}, *({"MessageBody": it, "MessageAttributes": TYPED} for it in good))
    sent = queue.send_message_batch(Entries=batch)
    equal(results(sent), good | {"e0": ("InvalidMessageContents", True)})
    expected = {it["MessageId"]: (it["Id"], it["MD5OfMessageBody"], it["MD5OfMessageAttributes"]) for it in sent["Successful"]}
    for call, fields in ((queue.change_message_visibility_batch, {"VisibilityTimeout": 0}), (queue.delete_message_batch, {})):
        messages = queue.take(9)
        equal({it["MessageId"]: (it["Body"], it["MD5OfBody"], md5(TYPED)) for it in messages}, expected)
        handles = ["wrong", *(it["ReceiptHandle"] for it in messages)]
        equal(results(call(Entries=entries(*({"ReceiptHandle": it} | fields for it in handles)))), good | {"e0": ("ReceiptHandleIsInvalid", True)})
    queue.has(0)


@case
def a_fifo_batch_is_refused_whole_for_a_missing_id(sqs: Any) -> None:
    queue, good = fifo(sqs, ContentBasedDeduplication="false"), {"MessageBody": "tea", "MessageGroupId": "g", "MessageDeduplicationId": "d"}
    for name in ("MessageGroupId", "MessageDeduplicationId"):
        with refused("code InvalidParameterValue", name):
            queue.send_message_batch(Entries=entries(good, {key: value for key, value in good.items() if key != name}))
    queue.has(0)
    assert "Failed" not in queue.send_message_batch(Entries=entries(good))


@case
def redeliveries_are_counted_without_backoff_or_limit(sqs: Any) -> None:
    queue, handles = create(sqs), set()
    sent = queue.send()
    # With a doubling backoff, this would time out.
    for count in range(1, 26):
        message = queue.one(VisibilityTimeout=900 if count % 2 else 0)
        equal(identity(message), (sent["MessageId"], count))
        handles.add(message["ReceiptHandle"])
        if count % 2:
            equal(queue.receive(), [])
            queue.hide(message, 0)
    equal(len(handles), 25)


@case
def visibility_ends_and_can_be_changed(sqs: Any) -> None:
    queue = create(sqs, VisibilityTimeout=1)
    queue.send("extended")
    extended = queue.one(VisibilityTimeout=2)
    queue.hide(extended, 900)
    queue.send("expires")
    began = time.monotonic()
    equal([queue.one()["Body"] for _ in range(3)], ["expires"] * 3)
    assert time.monotonic() - began > 1.9
    queue.delete(queue.one(VisibilityTimeout=900))
    equal(queue.receive(), [])
    queue.hide(extended, 1)
    equal(identity(queue.one()), (extended["MessageId"], 2))


@case
def the_latest_handle_deletes_even_late_or_twice(sqs: Any) -> None:
    queue = create(sqs)
    for seconds in (0, 1):
        queue.send()
        message = queue.one(VisibilityTimeout=seconds)
        queue.has(1)
        queue.delete(message)
        queue.has(0)
    queue.delete(message)
    with refused("code InvalidParameterValue", "deleted"):
        queue.hide(message, 0)


@case
def an_older_handle_does_not_change_the_timeout(sqs: Any) -> None:
    queue = create(sqs)
    queue.send()
    older, _ = queue.one(VisibilityTimeout=0), queue.one()
    with refused("MessageNotInflight"):
        queue.hide(older, 0)
    queue.has(0, 1)


@case
def a_fifo_receive_lists_its_messages_by_group(sqs: Any) -> None:
    queue = fifo(sqs)
    for body in ("b1", "a1", "b2", "a2"):
        queue.send(body, MessageGroupId=body[0])
    queue.has(4)
    equal([it["Body"] for it in queue.receive(WaitTimeSeconds=20)], ["b1", "b2", "a1", "a2"])


@case
def a_group_is_offered_again_as_soon_as_its_first_message_is_visible(sqs: Any) -> None:
    queue = fifo(sqs)
    for body in ("a1", "a2", "a3", "b1"):
        queue.send(body, MessageGroupId=body[0])
    first, _, third = queue.receive(3, WaitTimeSeconds=20)
    for message in (third, first):
        queue.hide(message, 0)
    queue.has(3, 1)
    equal([it["Body"] for it in queue.receive(WaitTimeSeconds=20)], ["b1", "a1"])


@case
def a_fifo_queue_refuses_a_late_delete(sqs: Any) -> None:
    queue = fifo(sqs)
    for group in "ab":
        queue.send(group, MessageGroupId=group)
    timely, late = queue.one(), queue.one(VisibilityTimeout=1)
    queue.has(1, 1)
    deleted = queue.delete_message_batch(Entries=entries(*({"ReceiptHandle": it["ReceiptHandle"]} for it in (late, timely))))
    equal(results(deleted), {"e0": ("InvalidParameterValue", True), "e1": "ok"})
    equal(identity(queue.one()), (late["MessageId"], 2))


@case
def a_long_poll_waits_for_a_message(sqs: Any) -> None:
    queue = create(sqs, ReceiveMessageWaitTimeSeconds=1)
    with ThreadPoolExecutor() as pool:
        waiting, began = pool.submit(queue.receive, WaitTimeSeconds=20), time.monotonic()
        empty = queue.receive_message()
        assert time.monotonic() - began > 0.9
        queue.send()
        equal(bodies(waiting.result()), ["tea"])
    assert "Messages" not in empty


@case
def the_delay_of_a_message_overrides_that_of_its_queue(sqs: Any) -> None:
    queue = create(sqs, DelaySeconds=900)
    queue.send("late")
    for seconds in (0, 1):
        began = time.monotonic()
        queue.send(str(seconds), DelaySeconds=seconds)
        equal(queue.one()["Body"], str(seconds))
        assert time.monotonic() - began > seconds - 0.1
    queue.has(0, 2, 1)


@case
def a_redrive_policy_moves_the_message_whole(sqs: Any) -> None:
    for make, options in ((create, {"DelaySeconds": 1}), (fifo, {"MessageGroupId": "g"})):
        dead = make(sqs)
        queue = make(sqs, RedrivePolicy=dead.after(2))
        equal(json.loads(queue.attributes()["RedrivePolicy"]), json.loads(dead.after(2)))
        sent = queue.send(MessageAttributes=TYPED, **options)
        queue.hide(queue.one(), 0)
        equal(identity(queue.one(VisibilityTimeout=1)), (sent["MessageId"], 2))
        (letter,) = wait_for("the dead letter", lambda queue=queue, dead=dead: equal(queue.receive(), []) or dead.receive())
        # Receives count across all queues.
        equal((identity(letter), letter["Body"], letter["MessageAttributes"]), ((sent["MessageId"], 3), "tea", TYPED))
        equal((letter["Attributes"]["DeadLetterQueueSourceArn"], letter["Attributes"].get("MessageGroupId")), (queue.arn, options.get("MessageGroupId")))
        equal(letter["Attributes"].get("MessageDeduplicationId"), sent["MessageId"] if make is fifo else None)
        queue.has(0)


@case
def a_redrive_policy_can_be_removed(sqs: Any) -> None:
    queue, dead = create(sqs, VisibilityTimeout=0), create(sqs)
    queue.set(RedrivePolicy=json.dumps({"deadLetterTargetArn": dead.arn, "maxReceiveCount": "1"}))
    assert "RedrivePolicy" in queue.attributes()
    queue.set(RedrivePolicy="")
    assert "RedrivePolicy" not in queue.attributes()
    queue.send()
    equal([identity(queue.one())[1] for _ in range(7)], list(range(1, 8)))


@case
def a_message_in_flight_blocks_only_its_group(sqs: Any) -> None:
    queue = fifo(sqs)
    sent = [queue.send(it, MessageGroupId="a") for it in ("a1", "a2")]
    first = queue.one()
    queue.send("b1", MessageGroupId="b")
    equal((first["Body"], bodies(queue.take(1) + queue.receive())), ("a1", ["b1"]))
    queue.hide(first, 0)
    again = queue.one()
    equal(identity(again), (sent[0]["MessageId"], 2))
    queue.delete(again)
    equal(queue.one()["Attributes"]["SequenceNumber"], sent[1]["SequenceNumber"])
    assert int(sent[0]["SequenceNumber"]) < int(sent[1]["SequenceNumber"])


@case
def competing_consumers_keep_the_order_of_groups(sqs: Any) -> None:
    queue, seen = fifo(sqs), []

    def group(body: str) -> str:
        return str(int(body[-2:]) % 4)

    def work() -> bool:
        for message in queue.receive(WaitTimeSeconds=1):
            seen.append(message["Body"])
            queue.delete(message)
        return len(seen) >= 30

    for start in (0, 10, 20):
        queue.send_message_batch(Entries=entries(*({"MessageBody": it, "MessageGroupId": group(it)} for it in numbered(start, start + 10))))
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda _: wait_for("all messages", work, 0), range(3)))
    equal(sorted(seen, key=group), sorted(numbered(0, 30), key=group))


@case
def duplicates_are_dropped_whatever_their_body_or_group(sqs: Any) -> None:
    queue = fifo(sqs)
    with ThreadPoolExecutor() as pool:
        sent = list(pool.map(lambda it: queue.send(it, MessageGroupId=it, MessageDeduplicationId="d"), "abcdef"))
    # SDKs compare the sum with what they sent.
    equal([it["MD5OfMessageBody"] for it in sent], [hashlib.md5(it.encode()).hexdigest() for it in "abcdef"])
    message = queue.one()
    equal({(it["MessageId"], it["SequenceNumber"]) for it in sent}, {(message["MessageId"], message["Attributes"]["SequenceNumber"])})
    queue.delete(message)
    batch = entries(*({"MessageBody": it, "MessageGroupId": it, "MessageDeduplicationId": it[0]} for it in ("d1", "e1", "e2", "f1")))
    ids = {it["Id"]: it["MessageId"] for it in queue.send_message_batch(Entries=batch)["Successful"]}
    equal({it["Body"]: it["MessageId"] for it in queue.take(2) + queue.receive()}, {"e1": ids["e1"], "f1": ids["e3"]})
    equal((ids["e0"], ids["e2"]), (message["MessageId"], ids["e1"]))


@case
def the_default_deduplication_id_is_the_hash_of_the_body(sqs: Any) -> None:
    queue, digest = fifo(sqs), hashlib.sha256(b"tea").hexdigest()
    queue.send("tea", MessageGroupId="a")
    queue.send("tea", MessageGroupId="b", MessageAttributes=TYPED)
    queue.send("milk", MessageGroupId="c", MessageDeduplicationId=digest)
    queue.send("tea", MessageGroupId="d", MessageDeduplicationId="own")
    found = [it["Attributes"] for it in queue.take(2) + queue.receive()]
    equal({it["MessageGroupId"]: it["MessageDeduplicationId"] for it in found}, {"a": digest, "d": "own"})


@case
def deduplication_can_be_limited_to_groups(sqs: Any) -> None:
    queue = fifo(sqs, DeduplicationScope="messageGroup", FifoThroughputLimit="perMessageGroupId")
    ids = [queue.send(MessageGroupId=it)["MessageId"] for it in "aba"]
    assert ids[0] == ids[2] != ids[1]
    queue.has(2)


@case
def a_deduplication_id_outlives_a_change_of_scope(sqs: Any) -> None:
    for before, after in (("queue", "messageGroup"), ("messageGroup", "queue")):
        queue = fifo(sqs, DeduplicationScope=before)
        first = queue.send(MessageGroupId="g")
        queue.set(DeduplicationScope=after)
        equal(queue.send(MessageGroupId="g")["MessageId"], first["MessageId"])
        queue.send("milk", MessageGroupId="g")
        queue.has(2)


@case
def a_redrive_allow_policy_is_read_back_and_enforced(sqs: Any) -> None:
    allowed, other = create(sqs), create(sqs)
    policy = {"redrivePermission": "byQueue", "sourceQueueArns": [f"arn:aws:sqs:eu-west-1:123456789012:{allowed.name}"]}
    dead = create(sqs, RedriveAllowPolicy=json.dumps(policy))
    equal(json.loads(dead.attributes()["RedriveAllowPolicy"]), policy)
    redrive = {"deadLetterTargetArn": f"arn:aws:sqs:eu-west-1:123456789012:{dead.name}", "maxReceiveCount": 4}
    allowed.set(RedrivePolicy=json.dumps(redrive))
    equal(json.loads(allowed.attributes()["RedrivePolicy"]), redrive)
    create(sqs, allowed.name, RedrivePolicy=dead.after(4))
    for denying in (policy, {"redrivePermission": "denyAll"}):
        dead.set(RedriveAllowPolicy=json.dumps(denying))
        with refused("code InvalidParameterValue", "RedriveAllowPolicy"):
            other.set(RedrivePolicy=dead.after(1))
    for wrong in ({"redrivePermission": "byQueue"}, policy | {"redrivePermission": "allowAll"}, policy | {"sourceQueueArns": ["x"]}, {}):
        with refused("InvalidAttributeValue", "RedriveAllowPolicy"):
            dead.set(RedriveAllowPolicy=json.dumps(wrong))
    for allowing in ('{"redrivePermission":"allowAll"}', ""):
        dead.set(RedriveAllowPolicy=allowing)
        equal(dead.attributes().get("RedriveAllowPolicy", ""), allowing)
        create(sqs, RedrivePolicy=dead.after(1))


@case
def the_sources_of_a_dead_letter_queue_are_listed_in_pages(sqs: Any) -> None:
    dead = create(sqs)
    equal(dead.list_dead_letter_source_queues()["queueUrls"], [])
    *_, former = (create(sqs, f"source-{it}", RedrivePolicy=dead.after(1)) for it in "abcd")
    former.set(RedrivePolicy="")
    pages = sqs.get_paginator("list_dead_letter_source_queues").paginate(QueueUrl=dead.url, PaginationConfig={"PageSize": 2})
    equal([[Queue(sqs, url).name for url in page["queueUrls"]] for page in pages], [["source-a", "source-b"], ["source-c"]])
