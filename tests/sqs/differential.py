"""Makes the same calls to a node and to ElasticMQ. Every difference needs a reason, and every reason a difference."""

import time
from fnmatch import fnmatchcase
from typing import Any

from common import connect, create, entries, fifo, outcome
from elasticmq_server import ElasticMq
from harness import Node, equal, main
from refusals import requests
from semantics import TRACE, TYPED

# Reasons, with the patterns of the observations that they explain.
DIFFERENCES = {
    "ElasticMQ does not enforce these rules of AWS": [
        *("two-byte characters 513", "body and attribute of 1025", "attribute name of *", "attribute named *", "tags 51", "page of *"),
        *("VisibilityTimeout *", "MaximumMessageSize *", "MessageRetentionPeriod *", "DelaySeconds *", "ReceiveMessageWaitTimeSeconds *"),
        *("receive with visibility *", "change visibility to 43201", "no entries: *", "id with a dot: *", "id of 81: *"),
        *("create with an unknown attribute", "get an unknown attribute", "unknown system attribute", "redrive policy with a FIFO target"),
    ],
    "Both refuse, and AWS documents our error": ["batch of 1048577", "body U+*", "*/send batch/Failed/0/Code", "set a word as a number"],
    "Both refuse. AWS's service model names no error, so we return a general one": [
        *("queue name of 81", "queue named *", "FIFO without its suffix", "redrive policy with no JSON", "redrive policy with no target"),
        *("body of 1048577", "empty body", "attributes 11", "attribute value *", "receive 0", "receive 11", "wait 21"),
    ],
    "ElasticMQ leaves out documented fields, which also shifts the numbering": [
        *("*/send/MD5OfMessageSystemAttributes", "fifo/send batch/*/SequenceNumber", "fifo/purge/2/SequenceNumber"),
        *("*/settings/MaximumMessageSize", "*/settings/MessageRetentionPeriod", "*/settings/SqsManagedSseEnabled"),
        *("fifo/settings/DeduplicationScope", "fifo/settings/FifoThroughputLimit"),
    ],
    "AWS documents that `shop.*` selects attributes by prefix": ["*/second/MessageAttributes/shop.*", "*/second/MD5OfMessageAttributes"],
    "AWS documents that a delete with an old handle succeeds": ["*/delete again"],
    "AWS documents that an empty receive has no list": ["*/empty/Messages"],
}

# Values that each server chooses. They are numbered as they appear, which still shows whether they are stable.
CHOSEN = ("MessageId", "ReceiptHandle", "SequenceNumber", "SenderId")


def converse(sqs: Any, note: Any) -> None:
    for kind, make, group in (("standard", create, {}), ("fifo", fifo, {"MessageGroupId": "g"})):
        suffix = ".fifo" if group else ""
        dead = make(sqs, f"talk-dead{suffix}")
        queue = make(sqs, f"talk{suffix}", RedrivePolicy=dead.after(2))
        note(kind, "url", sqs.get_queue_url(QueueName=queue.name))
        note(kind, "list", sorted(sqs.list_queues(QueueNamePrefix="talk")["QueueUrls"]))
        note(kind, "tags", [queue.tag_queue(Tags={"a": "1", "b": "2"}), queue.untag_queue(TagKeys=["a"]), queue.list_queue_tags()])
        note(kind, "empty", queue.receive_message())
        note(kind, "send", queue.send("<thé> 🍵\r\n", MessageAttributes=TYPED, MessageSystemAttributes=TRACE, **group))
        for step, names in (("first", ["All"]), ("second", ["shop.*", "raw"])):
            note(kind, step, message := queue.one(MessageAttributeNames=names))
            note(kind, f"hidden {step}", [queue.receive(), queue.hide(message, 0)])
        note(kind, "moved", queue.receive(WaitTimeSeconds=1))
        note(kind, "letter", letter := dead.one())
        handles = [{"ReceiptHandle": it} for it in (letter["ReceiptHandle"], "wrong")]
        note(kind, "change batch", dead.change_message_visibility_batch(Entries=entries(*(it | {"VisibilityTimeout": 60} for it in handles))))
        note(kind, "delete batch", dead.delete_message_batch(Entries=entries(*handles)))
        note(kind, "delete again", outcome(lambda dead=dead, letter=letter: dead.delete(letter)))
        note(kind, "send batch", queue.send_message_batch(Entries=entries(*({"MessageBody": it} | group for it in ("a", "a", "b", "\0")))))
        note(kind, "receive several", sorted(it["Body"] for it in queue.receive(WaitTimeSeconds=20)))
        note(kind, "purge", [queue.purge_queue(), queue.set(DelaySeconds=900), queue.send("late", **group), queue.receive()])
        note(kind, "settings", queue.attributes())
        note(kind, "delete", queue.delete_queue())


def observe(url: str) -> dict[str, object]:
    sqs, chosen = connect(url), {name: {} for name in CHOSEN}
    seen: dict[str, object] = {name: outcome(call) for name, (_, call) in requests(sqs).items()}

    def flatten(path: str, value: Any) -> None:
        name = path.rpartition("/")[2]
        if name in ("ResponseMetadata", "Message"):
            return
        if value and isinstance(value, dict | list):
            for key, it in value.items() if isinstance(value, dict) else enumerate(value):
                flatten(f"{path}/{key}", it)
        elif name in CHOSEN:
            seen[path] = chosen[name].setdefault(value, len(chosen[name]))
        elif name == "MessageDeduplicationId":
            seen[path] = chosen["MessageId"].get(value, value)
        elif name.endswith("Timestamp"):
            # The unit: 1 for seconds, and 1000 for milliseconds.
            seen[path] = round(int(value) / time.time())
        else:
            seen[path] = value.replace(url, "") if isinstance(value, str) else value

    converse(sqs, lambda kind, step, value: flatten(f"{kind}/{step}", value))
    return seen


def responses_equal_those_of_elasticmq() -> None:
    ours, theirs = observe(Node().url), observe(ElasticMq().url)
    different, patterns = [it for it in ours | theirs if ours.get(it) != theirs.get(it)], sum(DIFFERENCES.values(), [])
    print(f"{len(different)} of {len(ours | theirs)} observations differ")
    unexplained = [it for it in different if not any(fnmatchcase(it, pattern) for pattern in patterns)]
    assert not unexplained, "".join(f"\n{it}: ours {ours.get(it)!r}, theirs {theirs.get(it)!r}" for it in unexplained)
    equal([pattern for pattern in patterns if not any(fnmatchcase(it, pattern) for it in different)], [])


main(responses_equal_those_of_elasticmq)
