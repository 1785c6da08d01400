"""Signature V4, access keys and rights, with boto3."""

import re
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from functools import partial
from unittest.mock import patch

from common import (
    DUMMY,
    Queue,
    access_key,
    auth_flags,
    bodies,
    connect,
    create,
    entries,
    outcome,
    refused,
)
from harness import BINARY, Cluster, Node, equal, http, main, run, wait_for

MISMATCH, UNKNOWN, DENIED = "code SignatureDoesNotMatch", "code InvalidClientTokenId", "code AccessDenied"


def only_an_intact_and_recent_signature_is_accepted() -> None:
    node = Node(secure=True)
    key = access_key(node, "ada", "operator")
    queue = create(connect(node.url, key))
    equal(queue.url, f"{node.url}/000000000000/{queue.name}")
    for wrong, error in (((key[0], "wrong"), MISMATCH), (DUMMY, UNKNOWN), (node.login("bob", "operator"), UNKNOWN)):
        with refused(error):
            Queue(connect(node.url, wrong), queue.url).send()
    for alter, error in (
        (lambda it: setattr(it, "body", it.body.replace(b"tea", b"rum")), MISMATCH),
        (lambda it: it.headers.update({"X-Amz-Target": "AmazonSQS.DeleteQueue"}), MISMATCH),
        (lambda it: it.headers.update({"Authorization": "AWS4-HMAC-SHA256 Credential="}), "code IncompleteSignature"),
        (lambda it: it.headers.__delitem__("Authorization"), "code MissingAuthenticationToken"),
    ):
        sqs = connect(node.url, key)
        sqs.meta.events.register("before-send", lambda request, alter=alter, **_: alter(request))
        with refused(error):
            Queue(sqs, queue.url).send()
    for minutes, expected in {-17: MISMATCH, -13: "accepted", 13: "accepted", 17: MISMATCH}.items():
        with patch("botocore.auth.get_current_datetime", return_value=datetime.now(UTC) + timedelta(minutes=minutes)):
            equal(outcome(partial(Queue(connect(node.url, key), queue.url).send, str(minutes))), expected)
    equal(sorted(node.values(queue.name)), ["-13", "13"])

    bearer = ["curl", "-sS", "--cacert", "tls/ca.pem", "-o", "/dev/null", "-w", "%{http_code}", "--oauth2-bearer", key[1]]
    equal(run([*bearer, f"{node.url}/v1/topics"]), "401")
    assert key[1] not in str([node.get("/v1/api-keys"), node.get("/metrics"), node.values("__audit"), node.log()])

    rotate = f"/v1/api-keys/{key[0]}/rotate"
    secrets = [key[1], node.post(rotate, {"overlap": "1h"})["key"]]
    equal([outcome(connect(node.url, (key[0], it)).list_queues) for it in secrets], ["accepted", "accepted"])
    secrets.append(node.post(rotate, {"overlap": "1ms"})["key"])
    equal([outcome(connect(node.url, (key[0], it)).list_queues) for it in secrets], [UNKNOWN, UNKNOWN, "accepted"])
    equal(run([*bearer[:-1], secrets[-1], f"{node.url}/v1/topics"]), "401")


def calls_need_the_rights_that_the_manual_lists() -> None:
    node = Node("one", *auth_flags())
    owned = create(connect(node.url, access_key(node, "owner", "operator")), "orders")
    viewing = {"url", "attributes", "tags"}
    roles = {"nothing": set(), "producer": {"url", "send"}, "viewer": viewing, "consumer": viewing | {"receive", "hide", "delete"}}
    owned.send()
    message = owned.one()
    for role, allowed in roles.items():
        sqs = connect(node.url, access_key(node, role, role))
        queue = Queue(sqs, owned.url)
        calls = {
            "url": partial(sqs.get_queue_url, QueueName="orders"),
            "attributes": partial(queue.attributes, "ApproximateNumberOfMessages"),
            "tags": queue.list_queue_tags,
            "send": queue.send,
            "send batch": partial(queue.send_message_batch, Entries=entries({"MessageBody": "tea"})),
            "receive": queue.receive,
            "hide": partial(queue.hide, message, 900),
            "delete": partial(queue.delete, message),
            "delete batch": partial(queue.delete_message_batch, Entries=entries({"ReceiptHandle": message["ReceiptHandle"]})),
            "create": partial(create, sqs),
            "set": partial(queue.set, DelaySeconds=1),
            "tag": partial(queue.tag_queue, Tags={"a": "b"}),
            "untag": partial(queue.untag_queue, TagKeys=["a"]),
            "purge": queue.purge_queue,
            "delete_queue": queue.delete_queue,
        }
        for name, call in calls.items():
            equal((role, name, outcome(call)), (role, name, "accepted" if name.split()[0] in allowed else DENIED))
        equal(sqs.list_queues().get("QueueUrls", []), [owned.url] if allowed else [])

    sqs = connect(node.url, access_key(node, "shop"))
    for resource in ("topic", "group"):
        node.post("/v1/acls", {"principal": "shop", "effect": "allow", "operations": ["all"], "resource": resource, "name": "shop-*"})
    queue = create(sqs, "shop-mails")
    with refused(DENIED):
        queue.set(RedrivePolicy=owned.after(1))
    expected = {("change", "CreateQueue"), ("denied", "SetQueueAttributes")}
    wait_for("the audit log", lambda: expected <= {(it["event"], it["action"].split()[1]) for it in node.values("__audit") if it.get("principal") == "shop"})
    http("PUT", f"{node.url}/v1/users/shop", {"limits": {"bytes_per_second": "1KB"}})
    queue.send("x" * 500_000)
    for call in (queue.send, queue.receive):
        with refused("RequestThrottled"):
            call()
    wait_for("the report of the refusal", lambda: node.get("/v1/queues/shop-mails/report").get("held_by") == "workers_refused")


def a_key_works_on_every_node_until_it_is_revoked_or_expires() -> None:
    cluster = Cluster(flags=auth_flags())
    node = cluster.node
    expiring = connect(node.url, access_key(node, "ada", "operator", expires_in="1s"))
    token = node.login("root", "admin")[1]
    printed = run(["env", f"PILGRIMAGE_TOKEN={token}", BINARY, "--url", node.url, "api-key", "create", "mailer", "--user", "ada", "--access-key"])
    key = re.search(r"AWS_ACCESS_KEY_ID=(\S+)\s+AWS_SECRET_ACCESS_KEY=(\S+)", printed).groups()
    queues = [create(connect(it.url, key), "orders") for it in cluster.nodes]
    for queue in queues:
        queue.send()
        queue.delete(queue.one())
    other = create(connect(node.url, access_key(node, "bob", "operator")), "orders")
    with ThreadPoolExecutor() as pool:
        polls = [pool.submit(outcome, partial(it.receive, WaitTimeSeconds=20, VisibilityTimeout=0)) for it in queues]
        equal(other.receive(WaitTimeSeconds=1), [])
        http("DELETE", f"{node.url}/v1/api-keys/{key[0]}")
        wait_for("the revocation", lambda: all(outcome(it.attributes) == UNKNOWN for it in queues))
        other.send("secret")
        found = {it.result() for it in polls}
        assert found <= {UNKNOWN, DENIED}, found
    equal(bodies(other.take(1)), ["secret"])
    wait_for("the expiry", lambda: outcome(expiring.list_queues) == UNKNOWN)


main(
    only_an_intact_and_recent_signature_is_accepted,
    calls_need_the_rights_that_the_manual_lists,
    a_key_works_on_every_node_until_it_is_revoked_or_expires,
)
