"""Calls with several parts, of which a later one is invalid. The player checks that the earlier parts left no trace."""

import json

from drivers.sqs import arn
from model.rules import require
from world import SQS_QUEUES, SUBSCRIPTIONS, TOPICS, World

from operations.registry import operation

INVALID = ["invalid_settings", "invalid_request", "conflict"]
# No step creates this topic, but a call that names it would.
UNUSED = "unused"


def expect_refusal(call: object) -> None:
    require(False, "an invalid call was accepted", call)


@operation(1, refusals=INVALID, queue=["orders", "audit", "refused"], invalid=[{"max_in_flight": 0}, {"dead_letter": UNUSED}, {"start": "soon"}])
def refuse_queue(world: World, queue: str, invalid: dict) -> None:
    expect_refusal(world.http.call("PUT", world.path(queue), {"topics": ["orders", UNUSED], "max_deliveries": 7, "keep_unfinished": False} | invalid))


@operation(1, refusals=INVALID, queue=SUBSCRIPTIONS, is_new=[False, True], invalid=[{"batch": 0}, {"url": "ftp://127.0.0.1/"}, {"start": "soon"}])
def refuse_subscription(world: World, queue: str, is_new: bool, invalid: dict) -> None:
    valid = {"topics": ["orders", UNUSED], "start": "earliest", "url": world.queue(queue).settings["url"], "filter": {"key": "none"}, "max_deliveries": 7}
    expect_refusal(world.http.call("PUT", "/v1/subscriptions/refused" if is_new else world.path(queue), valid | invalid))


@operation(1, refusals=INVALID, topic=TOPICS, invalid=[{"min_insync_replicas": 9}, {"segment_bytes": 1}, {"partitions": 0}])
def refuse_topic(world: World, topic: str, invalid: dict) -> None:
    valid = {"max_record_bytes": 3000, "partitions": world.log(topic).settings["partitions"] + 1}
    expect_refusal(world.http.call("PATCH", f"/v1/topics/{topic}", valid | invalid))


@operation(1, refusals=["InvalidAttributeValue", "InvalidParameterValue"], queue=SQS_QUEUES, is_new=[False, True])
def refuse_sqs_queue(world: World, queue: str, is_new: bool) -> None:
    world.queue(queue)
    policy = json.dumps({"deadLetterTargetArn": arn(UNUSED), "maxReceiveCount": 7})
    attributes = {"VisibilityTimeout": "77", "MaximumMessageSize": "3000", "RedrivePolicy": policy}
    expect_refusal(world.sqs.call(*(("create_queue", "refused") if is_new else ("set_queue_attributes", queue)), Attributes=attributes))
