"""Deleting and moving the letters in the dead-letter queue of an SQS queue.

A moved message is a new record. It goes to a queue of its own, so that a record's id stays unique in its source.
"""

import time
from contextlib import suppress

from drivers.http import Refused, from_json
from drivers.sqs import arn
from world import SQS_QUEUES, Skip, World

from operations.letters import finish_move, make_letters, read_letters
from operations.nodes import restart_all
from operations.registry import operation
from operations.workers import LOCK


@operation(2, queue=SQS_QUEUES, count=[1, 5])
def delete_letters(world: World, queue: str, count: int) -> object:
    make_letters(world, queue, count)
    return take_letters(world, queue, count)


def take_letters(world: World, queue: str, count: int) -> object:
    """Uses HTTP, which unlike SQS tells each letter's position."""
    model, letters, path = world.queue(queue), world.letters[queue], world.path(f"failed-{queue}")
    messages = world.http.call("POST", f"{path}/acquire", {"max": count, "lock": f"{LOCK}s"})["messages"]
    if not messages:
        raise Skip
    read_letters(world, queue)
    lost = world.http.call("POST", f"{path}/acknowledge", {"accept": [it["token"] for it in messages]})["lost"]
    for message in messages:
        seen = from_json(message["topic"], message)
        letters.take(seen.topic, letters.stored[seen.topic, seen.position].records, model, seen.position, message["token"] not in lost)
    return len(messages)


@operation(3, queue=SQS_QUEUES, added=[5, 12, 30], deletes=[0, 0, 3], rate=[None, 10], then=[None, None, "cancel", "kill"], after_ms=[0, 10, 30, 200])
def move_letters(world: World, queue: str, added: int, deletes: int, rate: int | None, then: str | None, after_ms: int) -> object:
    """Makes some letters first, because few steps use these queues. The task runs beside the next steps, until `finish_move`."""
    if not world.queue(queue).settings["dead_letter"]:
        raise Skip
    finish_move(world, queue)
    rejected = make_letters(world, queue, added)
    if deletes:
        with suppress(Skip):
            take_letters(world, queue, deletes)
    handle = start_move(world, queue, rate)
    time.sleep(after_ms / 1000)
    if then == "kill":
        restart_all(world, gracefully=False)
    elif then == "cancel" and handle:
        try:
            world.sqs.call("cancel_message_move_task", None, TaskHandle=handle)
        except Refused as error:
            # The task has ended.
            if error.code != "ResourceNotFoundException":
                raise
    world.cluster.await_metadata()
    return rejected


def start_move(world: World, queue: str, rate: int | None) -> str | None:
    """Returns the task's handle, unless the response with it was lost."""
    world.sqs.call("create_queue", f"moved-{queue}", Attributes={"FifoQueue": "true"} if queue.endswith(".fifo") else {})
    task = {"SourceArn": arn(f"failed-{queue}"), "DestinationArn": arn(f"moved-{queue}")} | ({"MaxNumberOfMessagesPerSecond": rate} if rate else {})
    world.letters[queue].may_be_moving, unknown = True, world.http.unknown_outcomes
    try:
        return world.sqs.call("start_message_move_task", None, **task)["TaskHandle"]
    except Refused as error:
        if world.http.unknown_outcomes == unknown or "active move task" not in str(error):
            raise
        return None
