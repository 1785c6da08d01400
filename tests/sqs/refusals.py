"""Requests at and beyond the limits of SQS."""

from collections.abc import Callable
from functools import partial
from typing import Any

from common import MIB, Queue, create, entries, fifo, text

INVALID, MISSING = "code InvalidParameterValue", "code MissingParameter"


def requests(sqs: Any) -> dict[str, tuple[str, Callable[[], object]]]:
    """Each request by name, with its expected `outcome`."""
    table = {}
    queue, settings, small = create(sqs), create(sqs), create(sqs, MaximumMessageSize=1024)
    ordered, absent = fifo(sqs, ContentBasedDeduplication="false"), Queue(sqs, queue.url + "-absent")
    queue.send()
    message = queue.one()
    handle = {"ReceiptHandle": message["ReceiptHandle"]}

    def row(name: str, expected: str, call: Callable[..., object], *arguments: object, **options: object) -> None:
        table[name] = expected, partial(call, *arguments, **options)

    def bound(name: str, error: str, call: Callable[[int], object], least: int | None, most: int) -> None:
        for edge, step in ((least, -1), (most, 1)):
            if edge is not None:
                row(f"{name} {edge}", "accepted", call, edge)
                row(f"{name} {edge + step}", error, call, edge + step)

    bound("queue name of", INVALID, lambda n: create(sqs, "n" * n), None, 80)
    bound("body of", INVALID, lambda n: queue.send("x" * n), None, MIB)
    bound("two-byte characters", INVALID, lambda n: small.send("é" * n), None, 512)
    bound("body and attribute of", INVALID, lambda n: small.send("x" * (n - 8), MessageAttributes={"a": text("b")}), None, 1024)
    half = {"MessageBody": "x" * (MIB // 2)}
    bound("batch of", "BatchRequestTooLong", lambda n: queue.send_message_batch(Entries=entries(half, {"MessageBody": "x" * (n - MIB // 2)})), None, MIB)
    bound("delay", INVALID, lambda n: queue.send(DelaySeconds=n), 0, 900)
    bound("attributes", INVALID, lambda n: queue.send(MessageAttributes={f"a{it}": text("b") for it in range(n)}), None, 10)
    bound("attribute name of", INVALID, lambda n: queue.send(MessageAttributes={"a" * n: text("b")}), 1, 256)
    bound("receive", INVALID, settings.receive, 1, 10)
    bound("receive with visibility", INVALID, lambda n: settings.receive(VisibilityTimeout=n), 0, 43200)
    bound("group id of", INVALID, lambda n: ordered.send(MessageGroupId="g" * n, MessageDeduplicationId="d"), None, 128)
    bound("deduplication id of", INVALID, lambda n: ordered.send(MessageGroupId="g", MessageDeduplicationId="d" * n), None, 128)
    bound("page of", INVALID, lambda n: sqs.list_queues(MaxResults=n), 1, 1000)
    bound("tags", INVALID, lambda n: queue.tag_queue(Tags={f"t{it}": "v" for it in range(n)}), None, 50)
    for name, least, most in (
        ("VisibilityTimeout", 0, 43200),
        ("MaximumMessageSize", 1024, MIB),
        ("MessageRetentionPeriod", 60, 1209600),
        ("DelaySeconds", 0, 900),
        ("ReceiveMessageWaitTimeSeconds", 0, 20),
    ):
        bound(name, "InvalidAttributeValue", lambda n, name=name: settings.set(**{name: n}), least, most)

    for name in ("a b", "a.b", "a/b", "é", "plain.fifo"):
        row(f"queue named {name}", INVALID, create, sqs, name)
    for name in ("-Dash", "_underscore", "7"):
        row(f"queue named {name}", "accepted", create, sqs, name)
    row("FIFO without its suffix", INVALID, fifo, sqs, "plain")
    row("create with other attributes", "QueueNameExists", create, sqs, queue.name, VisibilityTimeout=1)
    row("create with an unknown attribute", "InvalidAttributeName", create, sqs, Colour="red")
    row("set an unknown attribute", "InvalidAttributeName", queue.set, Colour="red")
    row("get an unknown attribute", "InvalidAttributeName", queue.attributes, "Colour")
    row("set a FIFO attribute", "InvalidAttributeName", queue.set, ContentBasedDeduplication="true")
    row("set a word as a number", "InvalidAttributeValue", queue.set, DelaySeconds="soon")
    for name, policy in {"no JSON": "{", "no target": absent.after(1), "a FIFO target": ordered.after(1), "no receives": small.after(0)}.items():
        row(f"redrive policy with {name}", INVALID, settings.set, RedrivePolicy=policy)

    row("empty body", MISSING, queue.send, "")
    for character in "\x00\x1f\ufffe\ud800":
        row(f"body U+{ord(character):04X}", "InvalidMessageContents", queue.send, character)
    for name in ("AWS.a", "amazon.a", ".a", "a.", "a..b", "a b"):
        row(f"attribute named {name}", INVALID, queue.send, MessageAttributes={name: text("b")})
    row("attribute named größe", "accepted", queue.send, MessageAttributes={"größe": text("b")})
    for kind, value in (("String", ""), ("Number", "seven"), ("Binary", "text"), ("Colour", "red")):
        row(f"attribute value {kind} '{value}'", INVALID, queue.send, MessageAttributes={"a": text(value, kind)})
    row("attribute of 100 KB", "accepted", queue.send, MessageAttributes={"a": text("b" * 100_000)})
    row("unknown system attribute", INVALID, queue.send, MessageSystemAttributes={"Colour": text("red")})
    row("FIFO without a group", MISSING, ordered.send, MessageDeduplicationId="d")
    row("FIFO without a deduplication id", INVALID, ordered.send, MessageGroupId="g")
    row("FIFO with a delay", INVALID, ordered.send, MessageGroupId="g", MessageDeduplicationId="d", DelaySeconds=1)
    row("standard with a deduplication id", INVALID, queue.send, MessageDeduplicationId="d")
    row("wait 21", INVALID, queue.receive, WaitTimeSeconds=21)
    row("change visibility to 43201", INVALID, queue.hide, message, 43201)
    row("delete with a wrong handle", "ReceiptHandleIsInvalid", queue.delete, {"ReceiptHandle": "wrong"})
    row("change with a wrong handle", "ReceiptHandleIsInvalid", queue.hide, {"ReceiptHandle": "wrong"}, 1)
    row("handle of another queue", "ReceiptHandleIsInvalid", small.delete, message)

    batched = {"send_message": {"MessageBody": "x"}, "change_message_visibility": handle | {"VisibilityTimeout": 9}, "delete_message": handle}
    for name, entry in batched.items():
        batch = getattr(queue, f"{name}_batch")
        row(f"no entries: {name}", "EmptyBatchRequest", batch, Entries=[])
        row(f"11 entries: {name}", "TooManyEntriesInBatchRequest", batch, Entries=entries(*[entry] * 11))
        row(f"equal ids: {name}", "BatchEntryIdsNotDistinct", batch, Entries=entries(entry) * 2)
        row(f"id with a dot: {name}", "InvalidBatchEntryId", batch, Entries=[entry | {"Id": "a.b"}])
        row(f"id of 81: {name}", "InvalidBatchEntryId", batch, Entries=[entry | {"Id": "a" * 81}])
        row(f"absent: {name}", "QueueDoesNotExist", getattr(absent, name), **entry)
        row(f"absent: {name}_batch", "QueueDoesNotExist", getattr(absent, f"{name}_batch"), Entries=entries(entry))
    for name in ("receive", "attributes", "purge_queue", "list_queue_tags", "delete_queue"):
        row(f"absent: {name}", "QueueDoesNotExist", getattr(absent, name))
    row("absent: set", "QueueDoesNotExist", absent.set, DelaySeconds=1)
    row("absent: tag", "QueueDoesNotExist", absent.tag_queue, Tags={"a": "b"})
    row("absent: untag", "QueueDoesNotExist", absent.untag_queue, TagKeys=["a"])
    row("absent: URL", "QueueDoesNotExist", sqs.get_queue_url, QueueName=absent.name)
    return table
