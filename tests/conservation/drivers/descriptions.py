"""The settings of all topics, queues and subscriptions, which a refused call must leave alone."""

from collections.abc import Iterable
from typing import Any

from drivers.http import Http

# Background work changes these. All other fields are compared, so that a new setting needs no entry.
TOPIC_STATE = {"records", "bytes", "local_bytes", "remote_bytes", "unknown_partitions", "compaction"}
QUEUE_STATE = {"counts", "pending_dead_letters", "partitions", "exits", "dying", "dead_letter_error", "oldest_lock_ms", "warning"}
SUBSCRIPTION_STATE = QUEUE_STATE | {"state", "paused_reason", "backlog", "node", "delivered", "failed", "rate", "last_error", "recent_attempts"}


def describe(http: Http, queues: Iterable[str]) -> dict[tuple[str, str], Any]:
    """Leaves out the topics that nodes create and alter by themselves."""
    topics = [it for it in http.get("/v1/topics")["topics"] if not it["name"].startswith("__") and not it["name"].endswith(("dead-letters", "failures", ".results"))]
    described = [(f"topic {it['name']}", it, TOPIC_STATE) for it in topics]
    described += [(f"queue {it['queue']}", {"exists": True}, ()) for it in http.get("/v1/queues")["queues"]]
    described += [(f"queue {it}", http.get(f"/v1/queues/{it}"), QUEUE_STATE) for it in queues]
    described += [(f"subscription {it['name']}", it, SUBSCRIPTION_STATE) for it in http.get("/v1/subscriptions")["subscriptions"]]
    return {(name, field): value for name, it, state in described for field, value in it.items() if field not in state}
