"""Listing jobs by state, key and task."""

import time
from collections import Counter
from typing import Any
from urllib.parse import urlencode

from model.job_lists import FILTERS, check_order, identify, matches
from model.queue import Queue
from model.records import TASKS
from model.rules import require
from world import PERCENTS, QUEUES, World, pick

from operations.completions import id_of
from operations.fairness import checked_queue
from operations.jobs import has_job
from operations.registry import operation

# A longer list gets larger pages.
PAGES = 8


def read_list(world: World, queue: Queue, state: str, key: str | None, limit: int, task: str | None = None) -> dict[str, Any]:
    """Reads all pages, and checks each job on them."""
    jobs, began, query = [], time.time(), {"state": state, "limit": limit} | ({"key": key} if key else {}) | ({"task": task} if task else {})
    while True:
        page = world.http.get(f"{world.path(queue.name)}/jobs?{urlencode(query)}")
        require(len(page["jobs"]) <= limit, "a page of jobs exceeds its limit", query, page)
        jobs += page["jobs"]
        if not (token := page.get("next_page_token")):
            break
        require(token != query.get("page_token"), "a list of jobs does not advance", query)
        query["page_token"] = token
    check_order(jobs)
    for job in jobs:
        is_wanted = key in (None, job.get("key")) and any(True in matches(job, it, began, time.time()) for it in state.split(","))
        require(is_wanted and task in (None, job.get("task")), "a list has a job of another state, key or task", queue.name, query, job)
        if (record := identify(queue, job)) and has_job(world, record):
            # Some ways of writing leave the header out.
            require(job.get("task") in (None, record.task), "a job has another task", queue.name, record, job)
            world.jobs[queue.name].compare(queue, record, job)
    return {it["id"]: it for it in jobs}


def read_all(world: World, queue: Queue, key: str | None) -> dict[str, Any]:
    jobs = read_list(world, queue, "all", key, 1000)
    kept = [it for it in queue.records() if key in (None, it.key) and has_job(world, it) and not it.removable]
    require(not (missing := [it for it in kept if id_of(it) not in jobs]), "a list lacks jobs", queue.name, key, missing)
    for lease in queue.leases:
        if lease.record in kept and queue.has_slot(lease, time.time()) and queue.owes(lease.record):
            require(jobs[id_of(lease.record)]["state"] == "in_flight", "a locked job is not listed as running", queue.name, lease)
    return jobs


@operation(0, queue=QUEUES, key=PERCENTS, limit=[1, 2, 5])
def list_jobs(world: World, queue: str, key: int | None, limit: int) -> object:
    """The model allows a job several states, so each filter must show the jobs that the whole list has in its states before and after."""
    model = checked_queue(world, queue)
    world.join_writer()
    world.await_markers()
    world.update_model()
    chosen = None if key is None else pick([it.key for it in model.records() if it.key and not it.is_removed], key)
    began, before, lists = time.time(), read_all(world, model, chosen), {}
    for state in ("all", *FILTERS, "dead,cancelled,running"):
        size = sum(True in matches(job, it, began, began) for job in before.values() for it in state.split(","))
        lists[state] = read_list(world, model, state, chosen, max(limit, size // PAGES))
    of_task = read_list(world, model, "all", chosen, max(limit, len(before) // PAGES), TASKS[0])
    after, ended = read_all(world, model, chosen), time.time()
    steady = [it for name, it in before.items() if name in after and after[name]["state"] == it["state"]]
    missing = [job for job in steady if job.get("task") == TASKS[0] and job["id"] not in of_task]
    require(not missing, "a list lacks jobs of its task", queue, chosen, missing)
    for state, listed in lists.items():
        missing = [job for job in steady if job["id"] not in listed and any(matches(job, it, began, ended) == {True} for it in state.split(","))]
        require(not missing, "a list lacks jobs of its state", queue, state, chosen, missing)
    return chosen, dict(Counter(it["state"] for it in steady))
