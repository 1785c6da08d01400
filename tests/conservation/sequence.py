"""Sequences of steps: how a seed generates one, and their text form.

A sequence does not depend on any response, so a seed gives the same steps on every machine and for every binary.
"""

import ast
from random import Random
from typing import Any, NamedTuple

from model.queue import NO_LIMITS, NOT_FAIR
from operations.registry import OPERATIONS
from world import BULK, QUEUES, SUBSCRIPTIONS

# Of the nodes' background work. The seed also shrinks their thresholds.
INTERVAL_MS = 250
# Every seed has these operations, and about half of the others.
ESSENTIAL = ["write_http", "work", "catch_up"]
# These leave work in flight. Half of the time, the next step interferes with it, on the same queue or topic.
INTERFERENCE = {
    "work": ["alter_queue", "change_topics", "create_queue", "create_topic", "compact", "reset_queue", "set_redrive_policy", "trim"],
    "write_during_next_step": ["alter_cleanup", "compact", "grow", "move_leader", "offload", "reassign", "redrive", "restart_all", "restore_backup", "stop_node"],
    "move_letters": ["create_sqs_queue", "delete_letters", "move_coordinators", "redrive", "restore_backup", "restore_bucket", "set_redrive_policy", "stop_node"],
    "remind": ["cancel", "change_filter", "change_filter", "compact", "leave_and_return", "move_coordinators", "restore_backup", "trim"],
    "cancel": ["change_topics", "leave_and_return", "reset_queue"],
    "trim": ["poll", "read", "work"],
    "poll_as_member": ["create_topic", "grow", "poll_as_member", "reset_group"],
    "reassign": ["elect_preferred", "write_http", "write_in_transaction", "write_kafka"],
}
# The first steps, with the arguments that are not drawn.
OPENING = [
    ("create_topic", {}),
    ("use_encoding", {}),
    ("create_queue", {"queue": "orders"}),
    ("create_queue", {"queue": "audit"}),
    ("create_sqs_queue", {"queue": "jobs"}),
    ("create_sqs_queue", {"queue": "jobs.fifo"}),
    *(("create_subscription", {"queue": it}) for it in SUBSCRIPTIONS),
]
# One subscription of every sequence takes these steps, in this order and with others in between.
SENDING_AGAIN = [
    ("respond_with", {"status": 400}),
    ("redrive", {}),
    ("replay", {}),
    ("respond_with", {"status": 204}),
    ("resend", {}),
    ("replay", {}),
    ("redrive", {}),
]
# In the same way, one queue and one subscription are fair for a while.
LIMITING_QUEUE = [
    ("set_fairness", {}),
    ("set_fairness", {"changes": {"key_concurrency": 2}}),
    ("crowd_key", {}),
    ("pause_queue", {}),
    ("set_fairness", {}),
    ("resume_queue", {}),
    ("crowd_key", {}),
    ("set_fairness", {"changes": NOT_FAIR}),
]
LIMITING_SUBSCRIPTION = [("set_fairness", {}), ("set_fairness", {}), ("set_fairness", {"changes": NOT_FAIR})]
CHANGING_TYPES = [("change_event_types", {}), ("change_event_types", {}), ("change_event_types", {"every": None})]
# Limits and pauses slow the other steps down or leave them without messages, so they last for only a part of a sequence.
LIMITED_GAPS = 40
# A provider sends events, and later repeats them unless another write has come in between.
RECEIVING = [("receive_webhooks", {}), ("retry_write", {"which": 99})] * 3 + [("receive_shared_delivery", {}), ("retry_write", {"which": 99})]

# The workers of one queue run jobs, and keep some of their tokens during the steps in between.
RUNNING_JOBS = [
    ("report_progress", {}),
    ("store_results", {}),
    ("snooze", {}),
    ("report_progress", {}),
    ("cancel_job", {"state": "running"}),
    ("store_results", {}),
    ("use_stale_tokens", {}),
    ("cancel_job", {}),
    ("race_cancellation", {}),
    ("cancel_job", {"state": "done"}),
    ("retry_result", {}),
]
# One queue has limits of its own for a while.
LIMITING_JOBS = [
    ("make_urgent", {}),
    ("snooze", {"whole_key": True, "delay": 2}),
    ("limit_queue", {"changes": {"concurrency": 3}}),
    ("report_progress", {}),
    ("cancel_job", {"state": "running"}),
    ("crowd_key", {}),
    ("limit_queue", {}),
    ("store_results", {}),
    ("limit_queue", {"changes": NO_LIMITS}),
]
# Results travel with other requests, and callers wait for them. All nodes may be killed before they are copied to their topic.
COMPLETING_JOBS = [
    ("complete_jobs", {"route": "acquire"}),
    ("await_jobs", {"kills": False}),
    ("cancel_job", {"state": "running"}),
    ("complete_jobs", {"route": "acknowledge", "kills": False}),
    ("await_jobs", {"kills": True}),
    ("complete_jobs", {"kills": False}),
]
# A queue is deleted while its workers run.
DELETING = [("store_results", {}), ("cancel_job", {}), ("delete_beside_worker", {}), ("work", {"protocol": "http", "count": 200})]
# Jobs fail in each way, and an operator lists and retries them.
RETRYING_JOBS = [
    ("retry_job", {"state": "dead", "after": None}),
    ("exceed_timeout", {}),
    ("retry_job", {"state": "cancelled", "after": None}),
    ("list_jobs", {}),
    ("retry_job", {"state": "dead", "after": "discard"}),
    ("retry_job", {"state": "dead", "after": "newer record"}),
    ("list_jobs", {"key": None}),
    ("retry_job", {}),
]
# Large batches are read in parts before and after each change of their log. They have a topic and a queue of their own.
READING_PARTS = [("read_in_parts", {}), ("work", {"queue": BULK, "protocol": "http", "count": 5, "action": "accept"})]
LARGE_BATCHES = [
    ("create_bulk", {}),
    ("write_large_batch", {}),
    *READING_PARTS,
    ("create_bulk", {"compression": "producer"}),
    ("write_large_batch", {"codec": None}),
    *READING_PARTS,
    ("complete_jobs", {"queue": BULK, "kills": False}),
    ("trim", {"topic": BULK, "through": 30}),
    *READING_PARTS,
    ("redrive_many", {"queue": BULK}),
    ("alter_topic", {"topic": BULK, "changes": {"compression": "zstd"}}),
    ("write_large_batch", {}),
    ("trim", {"topic": BULK, "through": 30}),
    *READING_PARTS,
    ("store_results", {"queue": BULK}),
    ("compact_large_batches", {}),
    ("redrive_many", {"queue": BULK}),
    ("compact", {"topic": BULK}),
    *READING_PARTS,
]
# Unique jobs, jobs that expire, and parents have a queue of their own. A worker holds some of them while newer values come.
FLOWS = [
    ("submit_unique", {"delays": False, "priorities": False}),
    ("submit_parents", {}),
    ("run_flows", {}),
    ("submit_unique", {"priorities": True}),
    ("run_flows", {}),
    ("submit_expiring", {}),
    ("run_flows", {"awaits_expiry": True}),
    ("submit_unique", {"delays": True}),
    ("cancel_flow", {}),
    ("submit_parents", {}),
    ("run_flows", {}),
    ("cancel_flow", {}),
    ("submit_expiring", {}),
    ("submit_unique", {}),
    ("run_flows", {}),
    ("submit_unique", {}),
]
# The only script of a sequence on small disks. Three nodes are slower, so they take one of these steps, and then work through a full node.
FILLING_DISKS = [("finish_backlog_on_full_disk", {}), ("trim_large_results", {})]
SMALL_DISK_STEPS = 25
# While `orders` is a mirror, one of each list follows every append. None of them writes to it.
MIRROR_FAULTS = ["compact", "move_leader", "move_replicas", "offload", "restart_all", "restore_backup", "restore_bucket", "rotate_keys", "stop_node", "stop_node", "trim"]
MIRROR_CONSUMERS = ["look_up", "poll", "poll", "poll_as_member", "read", "seek_by_time", "work", "work"]
MIRROR_APPENDS = 5


class Step(NamedTuple):
    name: str
    arguments: dict[str, Any]

    def __str__(self) -> str:
        return f"{self.name}({', '.join(f'{name}={value!r}' for name, value in self.arguments.items())})"


def parse(text: str) -> list[Step]:
    calls = [statement.value for statement in ast.parse(text).body]
    return [Step(call.func.id, {it.arg: ast.literal_eval(it.value) for it in call.keywords}) for call in calls]


def generate(seed: int) -> list[Step]:
    """The first step is the set-up. Leaving out operations and values lets the others reach deeper states."""
    draw, (nodes, length) = Random(seed).choice, (1, 200) if seed % 4 else (3, 100)
    tuning = f"seed={seed},interval_ms={INTERVAL_MS},deduplication_bytes=16000"
    setup = {"nodes": nodes, "store": draw([False, True]), "encrypted": draw([False, True]), "tuning": tuning}
    if has_small_disks := seed % 10 == 2:
        # An object store would free the disks by itself.
        setup, length = setup | {"store": False, "small_disks": True}, SMALL_DISK_STEPS
    possible = [name for name, it in sorted(OPERATIONS.items()) if it.weight and it.needs.items() <= setup.items()]
    weighted = [name for name in possible for _ in range(OPERATIONS[name].weight * draw([1] if name in ESSENTIAL else [0, 0, 1, 1, 2]))]
    choices = {
        name: {argument: [it for it in values if draw(range(4))] or values for argument, values in OPERATIONS[name].choices.items()}
        for name in possible
    }

    def step(name: str, fixed: dict[str, Any]) -> Step:
        return Step(name, {argument: draw(values) for argument, values in choices[name].items()} | fixed)

    steps = [Step("set_up", setup), *(step(*it) for it in OPENING)]
    while len(steps) <= length:
        last = steps[-1]
        interfering = [it for it in weighted if it in INTERFERENCE.get(last.name, []) and last.arguments.get("action") != "accept"]
        if interfering and draw([False, True]):
            name = draw(interfering)
            same = {it: last.arguments[it] for it in ("queue", "topic") if last.arguments.get(it) in OPERATIONS[name].choices.get(it, [])}
            steps.append(step(name, same))
        else:
            steps.append(step(draw(weighted), {}))
    # These have a stream of their own, so that one more at the end changes no other step of a seed.
    random = Random(f"sending again {seed}")
    if has_small_disks:
        insert(steps, FILLING_DISKS if nodes == 1 else [random.choice(FILLING_DISKS), ("work_through_full_node", {})], None, random)
        return steps
    insert(steps, SENDING_AGAIN, random.choice(SUBSCRIPTIONS), random)
    insert(steps, LIMITING_QUEUE, random.choice(QUEUES), random, LIMITED_GAPS)
    insert(steps, LIMITING_SUBSCRIPTION, random.choice(SUBSCRIPTIONS), random, LIMITED_GAPS)
    insert(steps, CHANGING_TYPES, random.choice(SUBSCRIPTIONS), random)
    insert(steps, RECEIVING, None, random)
    insert(steps, RUNNING_JOBS, random.choice(QUEUES), random)
    insert(steps, LIMITING_JOBS, random.choice(QUEUES), random, LIMITED_GAPS)
    insert(steps, COMPLETING_JOBS, random.choice(QUEUES), random)
    for queue in ("orders", "audit"):
        insert(steps, DELETING, queue, random, LIMITED_GAPS)
    insert(steps, [("write_lines", {})] * 4, None, random)
    for queue in random.sample(sorted(set(QUEUES)), 2):
        insert(steps, RETRYING_JOBS, queue, random)
    pacing = Random(f"pacing {seed}")
    insert(steps, [("exceed_rate", {}), ("overtake_backlog", {})] * 2, None, pacing)
    bulk = Random(f"large batches {seed}")
    insert(steps, [("redrive_many", {"count": 20})], bulk.choice(QUEUES), bulk)
    # Their records slow every later step down.
    if seed % 3 == 2:
        insert(steps, LARGE_BATCHES, None, bulk, LIMITED_GAPS)
    idleness = Random(f"idleness {seed}")
    insert(steps, [("stay_idle", {})], None, idleness)
    insert(steps, FLOWS, None, Random(f"flows {seed}"))
    # Three nodes take long to restart, so most of their seeds have only the faults of the other steps.
    [it for it in steps if it.name == "run_flows"][-2].arguments["kills"] = nodes == 1 or seed % 3 == 0
    tools = Random(f"job tools {seed}")
    insert(steps, [("run_job_now", {}), ("retry_failures", {}), ("run_job_now", {})], tools.choice(QUEUES), tools)
    discards = Random(f"discards {seed}")
    insert(steps, [("discard_failures", {}), ("redrive", {"which": None})], discards.choice(QUEUES), discards)
    # Queues hold most compactions up, unless they are forced.
    for it in steps:
        if it.name == "compact":
            it.arguments["force"] = idleness.choice([False, True])
    # With more partitions, the mirror would have to choose them as the later writers do.
    if steps[1].arguments["partitions"] == 1:
        begin_as_mirror(steps, [it for it in MIRROR_FAULTS if it in possible], random)
    return steps


def begin_as_mirror(steps: list[Step], faults: list[str], random: Random) -> None:
    """Makes `orders` a mirror, which moves before the drawn steps. Those then meet its gaps."""

    def step(name: str) -> Step:
        drawn = {argument: random.choice(values) for argument, values in OPERATIONS[name].choices.items()}
        fixed = {"topic": "orders", "queue": random.choice(["orders", "audit"])}
        return Step(name, drawn | {it: fixed[it] for it in drawn.keys() & fixed.keys()})

    steps[1].arguments["is_mirror"] = True
    names = [name for _ in range(MIRROR_APPENDS) for name in ("append_to_mirror", random.choice(faults), random.choice(MIRROR_CONSUMERS))]
    steps[len(OPENING) + 1 : len(OPENING) + 1] = map(step, [*names, "move_mirror"])


def insert(steps: list[Step], script: list[tuple[str, dict[str, Any]]], queue: str | None, random: Random, within: int | None = None) -> None:
    """Spreads `script` over all gaps between steps, or over `within` consecutive ones. It separates no step from one that interferes with it."""
    gaps = [it for it in range(len(OPENING) + 1, len(steps)) if steps[it - 1].name not in INTERFERENCE]
    if within:
        first = random.randint(0, max(len(gaps) - within, 0))
        gaps = gaps[first : first + within]
    places = sorted(random.choices(gaps, k=len(script)))
    for place, (name, fixed) in reversed(list(zip(places, script, strict=True))):
        drawn = {argument: random.choice(values) for argument, values in OPERATIONS[name].choices.items()}
        steps.insert(place, Step(name, drawn | fixed | ({"queue": queue} if queue else {})))
