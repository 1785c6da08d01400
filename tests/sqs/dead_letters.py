"""Dead letters go back by move tasks and by our own redrive, and never twice."""

from concurrent.futures import ThreadPoolExecutor
from functools import partial, update_wrapper
from typing import Any

from common import (
    MIB,
    Queue,
    access_key,
    auth_flags,
    bodies,
    connect,
    create,
    entries,
    fifo,
    identity,
    refused,
    side_by_side,
    text,
    wait_until_served,
)
from drivers import coordinator
from harness import BINARY, Cluster, Node, equal, http, main, numbered, run, wait_for
from semantics import TYPED

INVALID, DENIED, NOT_FOUND = "code InvalidParameterValue", "code AccessDenied", "ResourceNotFoundException"
MOVED, TO_MOVE = "ApproximateNumberOfMessagesMoved", "ApproximateNumberOfMessagesToMove"


def pair(sqs: Any, make: Any = create) -> tuple[Queue, Queue]:
    """A queue that allows one receive, and its dead-letter queue."""
    dead = make(sqs)
    return make(sqs, RedrivePolicy=dead.after(1)), dead


def give_up(queue: Queue, texts: list[str]) -> None:
    """Sends messages in ten groups, and lets each of them fail."""
    for at in range(0, len(texts), 10):
        batch = texts[at : at + 10]
        queue.send_message_batch(Entries=entries(*({"MessageBody": it, "MessageGroupId": it[-1]} for it in batch)))
        queue.take(len(batch), VisibilityTimeout=0)
    equal(queue.receive(), [])
    queue.has(0)


def start(dead: Queue, **options: object) -> str:
    return dead.sqs.start_message_move_task(SourceArn=dead.arn, **options)["TaskHandle"]


def latest(dead: Queue) -> Any:
    (task,) = dead.sqs.list_message_move_tasks(SourceArn=dead.arn)["Results"]
    return task


def ends(dead: Queue, status: str) -> Any:
    task = wait_for("the end of the task", lambda: (it := latest(dead))["Status"] not in ("RUNNING", "CANCELLING") and it)
    assert task["Status"] == status and "TaskHandle" not in task, task
    return task


def letters_return_whole_to_their_own_queues(node: Node, sqs: Any) -> None:
    for make in (create, fifo):
        first, dead = pair(sqs, make)
        second = make(sqs, RedrivePolicy=dead.after(1))
        give_up(first, ["deleted"])
        dead.delete(dead.one())
        attributes = TYPED | {"large": text("x" * 100_000)}
        sent = first.send("x" * (MIB - 101_000), MessageGroupId="g", MessageAttributes=attributes)
        first.one(VisibilityTimeout=0)
        equal(first.receive(), [])
        give_up(second, ["a1", "b2"])
        dead.has(3)
        start(dead)
        task = ends(dead, "COMPLETED")
        equal((task[MOVED], task[TO_MOVE], task["SourceArn"], "DestinationArn" in task), (3, 3, dead.arn, False))
        dead.has(0)
        first.has(1)
        message = first.one()
        equal((message["MD5OfBody"], message["MessageAttributes"], identity(message)[1]), (sent["MD5OfMessageBody"], attributes, 1))
        assert message["MessageId"] != sent["MessageId"] and "DeadLetterQueueSourceArn" not in message["Attributes"]
        equal(bodies(second.take(2)), ["a1", "b2"])
        node.cli("queue", "redrive", second.name)
        second.has(0, 2)


def a_slow_task_is_cancelled_and_another_moves_the_rest(node: Node, sqs: Any) -> None:
    (queue, dead), target, texts = pair(sqs), create(sqs), numbered(0, 200)
    give_up(queue, texts)
    handle = start(dead, DestinationArn=target.arn, MaxNumberOfMessagesPerSecond=1)
    with refused(INVALID, "active"):
        start(dead)
    task = wait_for("progress", lambda: (it := latest(dead))[MOVED] and it)
    equal([task[it] for it in ("TaskHandle", "Status", "DestinationArn", "MaxNumberOfMessagesPerSecond", TO_MOVE)], [handle, "RUNNING", target.arn, 1, 200])
    assert sqs.cancel_message_move_task(TaskHandle=handle)[MOVED]
    moved = ends(dead, "CANCELLED")[MOVED]
    dead.has(200 - moved)
    with refused(NOT_FOUND):
        sqs.cancel_message_move_task(TaskHandle=handle)
    start(dead, DestinationArn=target.arn)
    equal(ends(dead, "COMPLETED")[MOVED], 200 - moved)
    equal([it["Status"] for it in sqs.list_message_move_tasks(SourceArn=dead.arn, MaxResults=10)["Results"]], ["COMPLETED", "CANCELLED"])
    equal(sorted(node.values(target.name)), texts)


def slow_tasks_hold_up_no_other(node: Node, sqs: Any) -> None:
    handles = []
    # More than a node reads for at once.
    for _ in range(17):
        queue, dead = pair(sqs)
        node.append(dead.name, [{"value": "tea"}] * 900)
        handles.append(start(dead, DestinationArn=queue.arn, MaxNumberOfMessagesPerSecond=1))
    wait_for("progress of the last task", lambda: latest(dead)[MOVED])
    for handle in handles:
        sqs.cancel_message_move_task(TaskHandle=handle)


def wrong_tasks_are_refused_or_fail_and_keep_their_messages(node: Node, sqs: Any) -> None:
    (queue, dead), target = pair(sqs), create(sqs)
    for error, source, options in (
        (INVALID, queue, {}),
        (NOT_FOUND, Queue(sqs, dead.url + "-absent"), {}),
        (NOT_FOUND, dead, {"DestinationArn": target.arn + "-absent"}),
        (INVALID, dead, {"DestinationArn": dead.arn}),
        (INVALID, dead, {"DestinationArn": fifo(sqs).arn}),
        (INVALID, dead, {"MaxNumberOfMessagesPerSecond": 501}),
    ):
        with refused(error):
            start(source, **options)
    with refused(INVALID, "TaskHandle"):
        sqs.cancel_message_move_task(TaskHandle="wrong")

    # The headers name a queue that does not send its letters here.
    node.append(dead.name, [{"value": "forged", "headers": [[f"dead-letter-{it}", target.name] for it in ("queue", "topic")]}])
    give_up(queue, numbered(0, 200))
    start(dead)
    equal(ends(dead, "FAILED")["FailureReason"], "CouldNotDetermineMessageSource")
    http("PUT", f"{node.url}/v1/queues/reminders", {"latest_per_key": True})
    start(dead, DestinationArn=Queue(sqs, "reminders").arn)
    assert "queue redrive" in ends(dead, "FAILED")["FailureReason"]
    dead.has(201)
    start(dead, DestinationArn=target.arn, MaxNumberOfMessagesPerSecond=1)
    target.delete_queue()
    task = ends(dead, "FAILED")
    equal(task["FailureReason"], "AWS.SimpleQueueService.NonExistentQueue")
    dead.has(201 - task[MOVED])
    assert target.name not in [it["name"] for it in node.get("/v1/topics")["topics"]]


def a_failed_task_uses_up_no_receive(node: Node, sqs: Any) -> None:
    for make in (create, fifo):
        dead, parked = pair(sqs, make)
        make(sqs, RedrivePolicy=dead.after(1))
        dead.send("from no source", MessageGroupId="g")
        start(dead)
        ends(dead, "FAILED")
        equal((identity(dead.one())[1], node.values(parked.name)), (1, []))


def a_task_moves_the_letters_that_have_no_receive_left(node: Node, sqs: Any) -> None:
    for make in (create, fifo):
        (dead, parked), texts = pair(sqs, make), ["open", "pay", "close"]
        queue = make(sqs, RedrivePolicy=dead.after(1))
        for body in texts:
            dead.send(body, MessageGroupId="g")
        equal(len(dead.receive(VisibilityTimeout=0)), 3)
        start(dead, DestinationArn=queue.arn)
        equal((ends(dead, "COMPLETED")[MOVED], node.values(queue.name), node.values(parked.name)), (3, texts, []))


def a_task_waits_for_the_letters_that_it_has_counted(node: Node, sqs: Any) -> None:
    (queue, dead), texts = pair(sqs, fifo), ["a1", "b1", "c1", "d2"]
    give_up(queue, texts)
    dead.has(4)
    held = dead.one()
    start(dead)
    wait_for("the other group", lambda: latest(dead)[MOVED] == 1)
    dead.hide(held, 0)
    task = ends(dead, "COMPLETED")
    equal((task[MOVED], task[TO_MOVE], node.values(queue.name)[4:]), (4, 4, ["d2", "a1", "b1", "c1"]))

    # A letter that a consumer deletes meanwhile no longer counts.
    queue.take(4, VisibilityTimeout=0)
    equal(queue.receive(), [])
    dead.has(4)
    held = dead.one()
    start(dead)
    dead.delete(held)
    task = ends(dead, "COMPLETED")
    equal((task[MOVED], task[TO_MOVE]), (3, 3))


def our_redrive_and_the_dead_letter_queue_agree(node: Node, sqs: Any) -> None:
    queue, dead = pair(sqs)
    give_up(queue, ["deleted", "held", "discarded", "waiting"])
    dead.has(4)
    dead.delete(dead.one())
    held = dead.one()
    assert "in flight" in run([BINARY, "--url", node.url, "queue", "redrive", queue.name], fails=True)
    dead.hide(held, 0)
    node.cli("queue", "discard", queue.name, "0:2")
    node.cli("queue", "redrive", queue.name)
    dead.has(1)
    start(dead)
    equal(ends(dead, "COMPLETED")[MOVED], 0)
    dead.has(0)
    equal(bodies(queue.take(2) + queue.receive()), ["held", "waiting"])


def a_redrive_is_refused_during_a_task(node: Node, sqs: Any) -> None:
    (queue, dead), texts = pair(sqs), numbered(0, 200)
    give_up(queue, texts)
    handle = start(dead, MaxNumberOfMessagesPerSecond=1)
    wait_for("progress", lambda: latest(dead)[MOVED])
    for chosen in ([], ["--letter", "0:199"]):
        assert "active move task" in run([BINARY, "--url", node.url, "queue", "redrive", queue.name, *chosen], fails=True)
    sqs.cancel_message_move_task(TaskHandle=handle)
    ends(dead, "CANCELLED")
    node.cli("queue", "redrive", queue.name)
    dead.has(0)
    stored = node.get(f"/v1/topics/{queue.name}/records?limit=1000&redriven=true")["records"]
    equal(sorted(it["value"] for it in stored[len(texts) :]), texts)


def a_task_skips_the_letter_of_an_interrupted_redrive(node: Node, sqs: Any) -> None:
    for make in (create, fifo):
        queue, dead = pair(sqs, make)
        give_up(queue, ["a1"])
        node.cli("queue", "redrive", queue.name)
        # Only the copy remains, as after a crash right behind its append.
        http("DELETE", f"{node.url}/v1/groups/{queue.name}.redrive")
        node.cli("queue", "reset", dead.name, "--to", "earliest")
        dead.has(1)
        start(dead)
        equal(ends(dead, "COMPLETED")[MOVED], 0)
        dead.has(0)
        queue.has(1)


def a_limit_of_deliveries_alone_drops_nothing(node: Node, sqs: Any) -> None:
    queue = create(sqs)
    node.cli("queue", "set", queue.name, "--max-deliveries", 1)
    give_up(queue, ["tea"])
    equal(node.values(f"{queue.name}.dead-letters"), ["tea"])


def health_counts_only_the_letters_that_remain(node: Node, sqs: Any) -> None:
    queue, dead = pair(sqs)

    def becomes(state: str) -> None:
        wait_for(state, lambda: [it for it in node.get("/v1/consumer-health")["consumers"] if (it["name"], it["state"]) == (queue.name, state)])

    give_up(queue, ["tea"])
    becomes("dead_letters")
    dead.delete(dead.one())
    becomes("healthy")


def a_message_dies_only_at_the_receive_after_its_last_timeout(node: Node, sqs: Any) -> None:
    queue, dead = pair(sqs)
    for body in ("slow", "extended", "abandoned"):
        queue.send(body)
    slow, extended, _ = queue.receive(VisibilityTimeout=1)
    queue.has(3)
    equal(dead.receive(WaitTimeSeconds=2), [])
    queue.delete(slow)
    queue.hide(extended, 900)
    equal(queue.receive(), [])
    queue.has(0, 1)
    equal(node.values(dead.name), ["abandoned"])


def a_delete_after_a_timeout_of_zero_leaves_no_letter(node: Node, sqs: Any) -> None:
    dead = create(sqs)
    queue = create(sqs, RedrivePolicy=dead.after(1), VisibilityTimeout=0)
    queue.send()
    message = queue.one()
    equal(dead.receive(WaitTimeSeconds=2), [])
    queue.delete(message)
    equal((queue.receive(), node.values(dead.name)), ([], []))


def the_letters_of_a_group_keep_their_order(node: Node, sqs: Any) -> None:
    (queue, dead), steps = pair(sqs, fifo), ["open", "pay", "close"]
    for step in steps:
        queue.send(step, MessageGroupId="g")
    first, *others = queue.take(3)
    for message in others:
        queue.hide(message, 0)
    equal((queue.receive(), node.values(dead.name)), ([], []))
    queue.hide(first, 0)
    equal(queue.receive(), [])
    dead.has(3)
    equal(node.values(dead.name), steps)


def a_queue_owns_the_topic_that_a_letter_has_created_again(node: Node, sqs: Any) -> None:
    queue, dead = pair(sqs)
    dead.delete_queue()
    give_up(queue, ["tea"])
    equal(create(sqs, dead.name).one()["Body"], "tea")
    dead.delete_queue()
    create(sqs, dead.name).has(0)


def one_node() -> None:
    node = Node()
    cases = [
        letters_return_whole_to_their_own_queues,
        a_slow_task_is_cancelled_and_another_moves_the_rest,
        slow_tasks_hold_up_no_other,
        wrong_tasks_are_refused_or_fail_and_keep_their_messages,
        a_failed_task_uses_up_no_receive,
        a_task_moves_the_letters_that_have_no_receive_left,
        a_task_waits_for_the_letters_that_it_has_counted,
        our_redrive_and_the_dead_letter_queue_agree,
        a_redrive_is_refused_during_a_task,
        a_task_skips_the_letter_of_an_interrupted_redrive,
        a_limit_of_deliveries_alone_drops_nothing,
        health_counts_only_the_letters_that_remain,
        a_message_dies_only_at_the_receive_after_its_last_timeout,
        a_delete_after_a_timeout_of_zero_leaves_no_letter,
        the_letters_of_a_group_keep_their_order,
        a_queue_owns_the_topic_that_a_letter_has_created_again,
    ]
    side_by_side(connect(node.url), *(update_wrapper(partial(it, node), it) for it in cases))


def tasks_need_rights_on_both_queues() -> None:
    node = Node("one", *auth_flags())
    owner = connect(node.url, access_key(node, "owner", "operator"))
    (queue, dead), key = pair(owner), access_key(node, "ada")
    give_up(queue, numbered(0, 200))
    own = Queue(connect(node.url, key), dead.url)
    rights = [("group", dead, ["alter", "read"]), ("topic", dead, ["read"]), ("topic", queue, ["write"])]
    for resource, named, operations in rights:
        for options in ({}, {"DestinationArn": queue.arn}):
            with refused(DENIED):
                start(own, **options)
        node.post("/v1/acls", {"principal": "ada", "effect": "allow", "operations": operations, "resource": resource, "name": named.name})
    handle = start(own, MaxNumberOfMessagesPerSecond=1)
    stranger = Queue(connect(node.url, access_key(node, "bob", "producer")), dead.url)
    for call in (partial(latest, stranger), stranger.list_dead_letter_source_queues, partial(stranger.sqs.cancel_message_move_task, TaskHandle=handle)):
        with refused(DENIED):
            call()
    wait_for("progress", lambda: latest(dead)[MOVED])
    node.post("/v1/acls", {"principal": "ada", "effect": "deny", "operations": ["write"], "resource": "topic", "name": queue.name})
    task = ends(dead, "FAILED")
    assert "lacks a permission" in task["FailureReason"], task
    dead.has(200 - task[MOVED])
    queue.has(task[MOVED])


def moved_once(node: Node, queue: Queue, dead: Queue, texts: list[str]) -> None:
    wait_until_served(queue, dead)
    ends(dead, "COMPLETED")
    dead.has(0)
    queue.has(len(texts))
    copies = node.values(queue.name)[len(texts) :]
    equal(sorted(copies), texts)
    if queue.name.endswith(".fifo"):
        equal(sorted(copies, key=lambda it: it[-1]), sorted(texts, key=lambda it: it[-1]))


def a_node_is_killed() -> None:
    node, texts = Node(), numbered(0, 300)
    pairs = [pair(connect(node.url), make) for make in (create, fifo)]
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda it: give_up(it[0], texts), pairs))
    for (_, dead), rate in zip(pairs, (100, 500), strict=True):
        start(dead, MaxNumberOfMessagesPerSecond=rate)
    # The FIFO queue's task has small batches and no pauses, so the kill finds it in the middle of one.
    for copies in (20, 120):
        wait_for("progress", lambda copies=copies: len(node.values(pairs[1][0].name)) >= len(texts) + copies, 0)
        node.kill()
        node.start()
    for queue, dead in pairs:
        moved_once(node, queue, dead, texts)


def a_coordinator_is_killed() -> None:
    cluster, texts = Cluster(), numbered(0, 200)
    queue, dead = pair(connect(cluster.node.url))
    give_up(queue, texts)
    cluster.wait_until_in_sync()
    victim = coordinator(cluster, dead.name)
    start(dead, MaxNumberOfMessagesPerSecond=40)
    wait_for("progress", lambda: latest(dead)[MOVED], 0)
    cluster.kill(victim)
    queue.sqs = dead.sqs = connect(cluster.node.url)
    moved_once(cluster.node, queue, dead, texts)


main(one_node, tasks_need_rights_on_both_queues, a_node_is_killed, a_coordinator_is_killed)
