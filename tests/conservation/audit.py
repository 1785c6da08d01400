"""The end of every run: finishes all work, and accounts for every record and message."""

import re
from functools import partial

from drivers.waiting import eventually, expect
from model.consumer import Consumer
from model.queue import Queue
from model.rules import require
from operations.draining import drain_queue, while_finishing
from operations.flows import finish_flows
from operations.groups import poll
from operations.jobs import check_jobs
from operations.letters import discard_letters, finish_move, read_letters, redrive
from operations.members import GROUP, MEMBERS, leave_group, poll_as_member
from operations.mirrors import move_mirror
from operations.reads import READERS, look_up, read
from operations.resending import replay
from operations.subscriptions import alter_subscription
from operations.transactions import end_transaction
from tokens import check_tokens
from traces import check_traces
from world import PERCENTS, SUBSCRIPTIONS, World


def audit(world: World) -> None:
    world.join_writer()
    world.cluster.heal()
    move_mirror(world)
    finish_flows(world)
    for producer in list(world.transactions):
        end_transaction(world, producer, "commit")
    for queue in world.queues:
        finish_move(world, queue)
    world.update_model()
    check_logs(world)
    check_traces(world)
    check_jobs(world)
    for queue in world.queues.keys() & SUBSCRIPTIONS:
        alter_subscription(world, queue, {"give_up_after": "never"})
    for queue in world.queues.values():
        while_finishing(queue, partial(drain_queue, world, queue))
        redrive_past_obstacles(world, queue)
        world.update_model()
    eventually(lambda: finish_work(world))
    check_logs(world)
    check_traces(world)
    check_jobs(world)
    replayed = [it for it in world.queues.keys() & SUBSCRIPTIONS if replay(world, it, "earliest", is_drained=True) == "earliest"]
    eventually(lambda: finish_work(world))
    for queue in replayed:
        world.queues[queue].check_replayed_once()
    for log in world.logs.values():
        require(not log.changed_timestamps, "timestamps changed", log.changed_timestamps)
    check_tokens(world)


def check_logs(world: World) -> None:
    for topic, log in world.logs.items():
        for reader in READERS:
            read(world, topic, reader)
        log.check_all_located()
        if log.compacts and any(it.key and it.position for it in log):
            for which in PERCENTS:
                look_up(world, topic, which)


def finish_work(world: World) -> None:
    """A redrive can give other consumers new work, so all of this repeats until health is green."""
    for queue in world.queues.values():
        discard_obstacle(world, queue, redrive(world, queue.name))
        world.update_model()
        drain_queue(world, queue)
    for queue in world.queues.values():
        read_letters(world, queue.name)
        expect(not (due := world.letters[queue.name].due), "dead messages left no letter", queue.name, due)
        expect(not (owed := queue.owed()), "messages are lost", queue.name, owed)
        discard_orphans(world, queue)
        check_exits(world, queue)
    for group in world.groups.values():
        drain_group(world, group)
    check_health(world)


def redrive_past_obstacles(world: World, queue: Queue) -> None:
    """A redrive names one obstacle, and only if it sends nothing. A deleted topic can leave more of them than `finish_work` has rounds."""
    while True:
        result = redrive(world, queue.name)
        has_sent = queue.settings.get("key_ordered") and isinstance(result, dict) and result["redriven"]
        if not has_sent and not discard_obstacle(world, queue, result):
            return


def discard_obstacle(world: World, queue: Queue, refusal: object) -> bool:
    """With `key_ordered`, a letter that cannot be redriven holds back its key. It is discarded only if no message is owed for it."""
    if queue.settings.get("key_ordered") and (named := re.search(r"dead letter (\d+:\d+) stays pending", str(refusal))):
        listed = world.letters[queue.name].listed(queue)
        if letters := [it for it in listed if str(it.position) == named[1] and not any(map(queue.owes, it.records))]:
            discard_letters(world, queue.name, letters)
            return True
    return False


def discard_orphans(world: World, queue: Queue) -> None:
    """Letters that cannot be redriven stay, and keep health from turning green."""
    letters = world.letters[queue.name].listed(queue)
    if orphans := [it for it in letters if any(record.removable or record.topic not in queue.topics for record in it.records)]:
        discard_letters(world, queue.name, orphans[:1000])


def check_exits(world: World, queue: Queue) -> None:
    """The counts also include offsets that held no message, so the model knows only a lower bound."""
    if queue.name not in SUBSCRIPTIONS:
        exits, left = world.http.get(world.path(queue.name))["exits"], queue.entered - queue.accepted - queue.before_deletion
        expect(sum(exits.values()) >= len(left), "messages left a queue uncounted", queue.name, exits, len(left), left)


def drain_group(world: World, group: Consumer) -> None:
    if group.name == GROUP:
        for member in world.pages.keys() - MEMBERS[:1]:
            leave_group(world, member)
    while poll_as_member(world, MEMBERS[0])[1] if group.name == GROUP else poll(world, group.name):
        pass
    world.update_model()
    expect(not (lag := world.http.get(f"/v1/groups/{group.name}/lag")["lag"]), "a group's lag does not reach 0", group.name, lag)
    require(not (owed := group.owed()), "a group skipped records", group.name, owed)


def check_health(world: World) -> None:
    reports = {it["name"]: it for it in world.http.get("/v1/consumer-health")["consumers"]}
    for consumer in world.consumers():
        report = reports.get(consumer.name)
        expect(report and report["state"] != "unknown", "a consumer's health stays unknown", consumer.name)
        problems = [it for it in report["problems"] if not (it["state"] == "records_lost" and consumer.may_report_loss)]
        expect(not problems, "a consumer's health does not turn green", consumer.name, problems)
    # The problems of consumers are findings too.
    details = [problem["detail"] for report in reports.values() for problem in report["problems"]]
    findings = [it for it in world.http.get("/v1/cluster")["findings"] if it["severity"] != "notice" and not any(text in it["text"] for text in details)]
    # Such a write can put a key into its former partition, which health reports for an hour.
    raced = [topic for topic, log in world.logs.items() if log.grew_during_write]
    findings = [it for it in findings if not (it.get("topic") in raced and "another partition" in it["text"])]
    # The tuning leaves room for few keys, so a node rightly reports this if the run outlasts their ten guaranteed minutes.
    findings = [it for it in findings if "it remembers idempotency keys for only" not in it["text"]]
    expect(not findings, "the cluster's health does not turn green", findings)
