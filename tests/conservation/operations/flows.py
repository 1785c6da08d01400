"""Unique submits, expiry and children. Each step draws its jobs and verdicts from its `seed`."""

import time
from random import Random
from typing import Any

from drivers.http import Refused
from drivers.waiting import eventually, expect
from model.flows import LONG_EXPIRY, SHORT_EXPIRY, UNFINISHED, Job, Spawn
from model.queue import job_id
from model.records import TASKS
from model.rules import require
from world import LONG_DELAY, PERCENTS, Skip, World, pick

from operations.completions import kill_all
from operations.jobs import LOST
from operations.registry import operation
from operations.workers import LOCK

QUEUE = "flows"
PATH = f"/v1/queues/{QUEUE}"
SEEDS = range(1000)
PRIORITIES = ["critical", "high", "normal", "low"]
# Only the last name has a `job-max-delay`, so only it can have the long delay.
NAMES, DEBOUNCED = ["a", "b", "typing"], "typing"
VERDICTS = ["finish"] * 4 + ["hold"] * 3 + ["release", "release", "reject"]


def to_json(job: Job) -> dict[str, Any]:
    headers = {name: f"{seconds * 1000:.0f}ms" for name, seconds in [("deliver-after", job.delay), ("job-expires", job.expires)] if seconds}
    if job.name:
        headers |= {"task": job.name[0], "job-unique": job.name[1]} | ({"job-max-delay": "500ms"} if job.name[1] == DEBOUNCED else {})
    return {"value": job.value, "headers": headers}


def submit(world: World, random: Random, priorities: bool, drafts: list[dict[str, Any]]) -> None:
    """Sends one request, whose jobs share a key and so keep their order."""
    if not world.flows.jobs:
        if world.level() < 10:
            raise Skip
        world.http.call("PUT", f"/v1/topics/{QUEUE}", {"partitions": 2})
        world.http.call("PUT", PATH, {"max_deliveries": 1000, "backoff": "10ms", "max_backoff": "10ms"})
        world.cluster.await_metadata()
    jobs, key = [world.flows.add(**it) for it in drafts], random.choice("wxyz")
    # Across partitions, only timestamps say which value is newer.
    time.sleep(0.002)
    path = f"{PATH}/jobs?priority={random.choice(PRIORITIES) if priorities else 'normal'}"
    body = {"jobs": [to_json(it) | {"key": key} for it in jobs]}
    [line] = eventually(lambda: list(world.http.lines(path, body, f"flow-{jobs[0].value}")))
    for job, name in zip(jobs, line["ids"], strict=True):
        job.id, job.acknowledged_at = name, time.time()


def draw_name(random: Random) -> tuple[str, str]:
    return random.choices(TASKS, [3, 1])[0], random.choice(NAMES)


@operation(0, seed=SEEDS, delays=[False, True], priorities=[False, True])
def submit_unique(world: World, seed: int, delays: bool, priorities: bool) -> None:
    random = Random(seed)
    for _ in range(3):
        names = [draw_name(random) for _ in range(random.randint(1, 3))]
        drafts = [{"name": it, "delay": random.choice([0, 0.3, LONG_DELAY if it[1] == DEBOUNCED else 0]) if delays else 0} for it in names]
        submit(world, random, priorities, drafts)


@operation(0, seed=SEEDS, priorities=[False, True])
def submit_expiring(world: World, seed: int, priorities: bool) -> None:
    random = Random(seed)
    drafts = [{"name": name, "expires": it, "delay": random.choice([0, 0, 0.2])} for it in (SHORT_EXPIRY, LONG_EXPIRY) for name in (None, draw_name(random))]
    submit(world, random, priorities, random.sample(drafts, len(drafts)))


@operation(0, seed=SEEDS, priorities=[False, True])
def submit_parents(world: World, seed: int, priorities: bool) -> None:
    random = Random(seed)
    submit(world, random, priorities, [{"fan_out": random.choice([2, 3, 10])}, {"fan_out": random.choice([0, 1, 3]), "name": draw_name(random)}])


@operation(0, which=PERCENTS)
def cancel_flow(world: World, which: int) -> object:
    """The id may be that of a replaced job or of a parent."""
    flows = world.flows
    job = pick([it for it in flows.jobs if it.id and not (it.spawn.then if it.spawn else it).has_ended][-8:], which)
    try:
        told = world.http.call("POST", f"{PATH}/jobs/{job.id}/cancel")
    except Refused as error:
        # A seed shrinks the number of gaps that a partition may have ahead of its workers. The job must then still run.
        if error.code != "limit_reached":
            raise
        return job.value, error.code
    if told["state"] in ("cancelled", "unknown"):
        flows.cancel(flows.jobs[world.http.get(f"{PATH}/jobs/{job.id}?input=true")["input"]])
    return job.value, told["state"]


@operation(0, seed=SEEDS, awaits_expiry=[False], kills=[False])
def run_flows(world: World, seed: int, awaits_expiry: bool, kills: bool) -> object:
    """A worker acquires twice, while a running name gets a newer value, and keeps some locks for later steps.

    With `kills`, all nodes die right after its first spawn.
    """
    flows, random = world.flows, Random(seed)
    if not flows.jobs:
        raise Skip
    if awaits_expiry:
        deadlines = [it.deadline() for it in flows.existing() if "expired" in it.possible_endings()]
        time.sleep(max(0, max(deadlines, default=0) - time.time()))
    taken = []
    for is_first in (True, False):
        taken += take(world)
        if is_first and (running := [it.name for it in flows.held.values() if it.name]):
            submit(world, random, True, [{"name": random.choice(running)}])
        for token, job in list(flows.held.items()):
            if kills and job.fan_out is not None:
                kills = False
                spawn(world, random, token, kills=True)
            else:
                settle(world, random, token, random.choice(VERDICTS))
    return taken


def take(world: World) -> list[int]:
    flows, asked_at = world.flows, time.time()
    messages = world.http.call("POST", f"{PATH}/acquire", {"max": 20, "lock": f"{LOCK}s"})["messages"]
    for message in messages:
        job = flows.jobs[message["value"]]
        job.id = job.id or "{topic}:{partition}:{offset}:{timestamp}".format(**message)
        if rivals := flows.deliver(job.value, message["attempt"], message["token"], asked_at):
            # A lock that can be renewed now was also valid during the acquire, whatever the clocks say.
            response = world.http.call("POST", f"{PATH}/acknowledge", {"renew": [{"token": it, "lock": f"{LOCK}s"} for it in rivals]})
            require(not response["acknowledged"], "a name has two valid locks", job, [flows.held[it] for it in rivals])
        if job.origin and job is job.origin.then:
            flows.check_children(job.origin, list_children(world, job.origin.parent))
    return [it["value"] for it in messages]


def list_children(world: World, parent: Job) -> list[Any]:
    listed, query = [], ""
    while True:
        page = world.http.get(f"{PATH}/jobs/{parent.id}/children?limit=4{query}")
        listed += page["jobs"]
        if "next_page_token" not in page:
            return listed
        query = f"&page_token={page['next_page_token']}"


def settle(world: World, random: Random, token: str, verdict: str) -> None:
    flows, job = world.flows, world.flows.held[token]
    if verdict == "hold":
        return
    if verdict == "finish" and job.fan_out is not None:
        spawn(world, random, token)
        return
    del flows.held[token]
    if verdict == "finish":
        if is_accepted(world, job, "result", {"token": token, "value": job.value}):
            flows.end(job, "done")
        return
    unknown = world.http.unknown_outcomes
    response = world.http.call("POST", f"{PATH}/acknowledge", {verdict: [{"token": token}]})
    if verdict == "reject" and (response["acknowledged"] or world.http.unknown_outcomes != unknown):
        job.endings.add("dead")
    if verdict == "release" and job.fan_out is not None:
        stale = plan_spawn(world, random, job)
        require(not send_spawn(world, stale, token), "a stale token has spawned children", job)


def is_accepted(world: World, job: Job, route: str, body: object) -> bool:
    """Both routes are idempotent, so the last response tells the outcome of all attempts."""
    try:
        world.http.call("POST", f"{PATH}/jobs/{job.id}/{route}", body)
    except Refused as refusal:
        if refusal.code not in LOST:
            raise
        return False
    return True


def plan_spawn(world: World, random: Random, parent: Job) -> Spawn:
    children = [random.choice([{}, {}, {}, {"delay": 0.2}, {"expires": SHORT_EXPIRY}]) for _ in range(parent.fan_out)]
    return world.flows.plan_spawn(parent, children, {"fan_out": random.choice([None, None, None, 1])})


def send_spawn(world: World, planned: Spawn, token: str) -> bool:
    return is_accepted(world, planned.parent, "spawn", {"token": token, "children": [to_json(it) for it in planned.children], "then": to_json(planned.then)})


def spawn(world: World, random: Random, token: str, kills: bool = False) -> None:
    """Sends the spawn twice, as a worker does whose first response is lost."""
    planned = plan_spawn(world, random, world.flows.held.pop(token))
    if send_spawn(world, planned, token):
        world.flows.accept_spawn(planned, time.time())
    if kills:
        kill_all(world)
    require(send_spawn(world, planned, token) == planned.is_accepted, "a repeated spawn has another outcome", planned)


def finish_flows(world: World) -> None:
    """Runs all jobs, accounts for the records in the queue's topics, and follows every id."""
    flows, random, followed = world.flows, Random(0), set()

    def attempt() -> None:
        while flows.held or take(world):
            for token in list(flows.held):
                settle(world, random, token, "finish")
        expect(not (owed := flows.owed()), "jobs are left without a run", owed)
        records = [seen for it in world.http.get(PATH)["partitions"] for seen in world.http.read(it["topic"], it["partition"])]
        missing = flows.check_records({job_id(it.topic, it.position, it.timestamp): it.value for it in records})
        expect(not missing, "acknowledged jobs have no record", missing)
        for job in [it for it in flows.existing() if it not in followed]:
            told = world.http.get(f"{PATH}/jobs/{job.id}?input=true")
            expect(told["state"] not in UNFINISHED, "an id leads to a job that does not end", job, told)
            flows.check_ending(job, told)
            followed.add(job)

    if flows.jobs:
        eventually(attempt)
