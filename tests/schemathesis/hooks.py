"""Keeps the requests that Schemathesis generates short and local, and aims half of them at resources that exist."""

import functools
import os
import zlib
from typing import Any

import requests
import schemathesis

NODE = os.environ["NODE_URL"]
# The only URL that a subscription gets. The node refuses the deliveries with 405.
ENDPOINT = f"{NODE}/healthz"
# The user of all requests. None of them may name it or its API key, or the rest would get 401.
USER = "schemathesis"
# Parameters and fields that keep a request open.
WAITS = ("wait", "follow", "timeout_ms")

# Requests that create what EXISTING names. They are repeated after every deletion.
FIXTURES: list[tuple[str, str, Any]] = [
    ("PUT", "/v1/topics/orders", {"cleanup": "compact"}),
    ("POST", "/v1/topics/orders/records", [{"key": "k", "value": {"id": 1}}, {"key": "j", "value_base64": "AP8="}]),
    ("POST", "/v1/groups/billing/commit", {"commit": [{"topic": "orders", "partition": 0, "offset": 1}]}),
    ("PUT", "/v1/queues/mails", {"topics": ["orders"]}),
    ("PUT", "/v1/subscriptions/hook", {"topics": ["orders"], "start": "earliest", "url": ENDPOINT}),
    ("POST", "/subjects/orders-value/versions", {"schema": '"string"'}),
]
EXISTING = {
    "topic": ["orders"],
    "partition": ["0"],
    "offset": ["0"],
    "key": ["k"],
    "group": ["billing", "mails"],
    "name": ["hook"],
    "subject": ["orders-value"],
    "version": ["1", "latest"],
    "id": ["1"],
}


@functools.cache
def api_key() -> dict[str, str]:
    """The API key of an admin; empty on a node without authentication."""
    if os.environ["NODE_AUTH"] == "false":
        return {}
    admin = ("admin", os.environ["ADMIN_PASSWORD"])
    requests.put(f"{NODE}/v1/users/{USER}", json={"roles": ["admin"]}, auth=admin, timeout=60).raise_for_status()
    created = requests.post(f"{NODE}/v1/api-keys", json={"user": USER, "name": "test"}, auth=admin, timeout=60)
    created.raise_for_status()
    return created.json()


def credentials() -> dict[str, str]:
    return {"Authorization": f"Bearer {api_key()['key']}"} if api_key() else {}


def create_fixtures(must_succeed: bool) -> None:
    for method, path, body in FIXTURES:
        response = requests.request(method, NODE + path, json=body, headers=credentials(), timeout=60)
        if must_succeed:
            response.raise_for_status()


def without_waits(fields: Any) -> Any:
    if not isinstance(fields, dict):
        return fields
    return {name: value for name, value in fields.items() if name not in WAITS}


@schemathesis.hook
def before_call(ctx: schemathesis.HookContext, case: schemathesis.Case, kwargs: dict[str, Any]) -> None:
    case.query, case.body = without_waits(case.query), without_waits(case.body)
    if case.operation.path == "/v1/subscriptions/{name}" and case.method.upper() == "PUT":
        case.body = {**(case.body if isinstance(case.body, dict) else {}), "url": ENDPOINT}

    # A hash and not a random number, so that a request can be replayed.
    choice = zlib.crc32(ascii((case.path_parameters, case.query, case.body)).encode())
    for name, value in list(case.path_parameters.items()):
        if name in EXISTING and choice % 2 == 0:
            case.path_parameters[name] = EXISTING[name][choice // 2 % len(EXISTING[name])]
        elif value in (USER, api_key().get("id")):
            case.path_parameters[name] = "other"
    case.headers.update(credentials())


@schemathesis.hook
def after_call(ctx: schemathesis.HookContext, case: schemathesis.Case, response: schemathesis.Response) -> None:
    if case.method.upper() == "DELETE" and response.status_code < 300:
        # Generated settings may stand in the way by now.
        create_fixtures(must_succeed=False)


create_fixtures(must_succeed=True)
