"""Logs in with SASL PLAIN over TLS. Needs a node with `--auth` and TLS, ADMIN_PASSWORD, and the CA's certificate in CA_FILE."""

import secrets
import time
from typing import Any

from common import (
    BOOTSTRAP,
    CA_FILE,
    TIMEOUT,
    Settings,
    client,
    equal,
    http,
    main,
    new_consumer,
    new_topic,
    page,
    produce,
    refusal,
    send,
    stored,
    take,
    unique,
    values,
    wait_for,
)
from confluent_kafka import KafkaError, KafkaException, Producer, ThrottleEvent
from confluent_kafka.admin import AdminClient, NewTopic
from kafka import KafkaProducer


class User:
    """A new user without roles, and a topic."""

    def __init__(self, **fields: Any) -> None:
        self.name, self.password, self.topic = unique("user"), secrets.token_hex(8), new_topic("shop")
        http("PUT", f"/v1/users/{self.name}", json={"password": self.password} | fields)

    def allow(self, operation: str, resource: str, name: str) -> Any:
        rule = {"principal": self.name, "effect": "allow", "operations": [operation], "resource": resource, "name": name}
        return http("POST", "/v1/acls", json=rule)

    def new_key(self) -> Any:
        return http("POST", "/v1/api-keys", json={"user": self.name, "name": "kafka"})

    def login(self, secret: str | None = None) -> Settings:
        return {
            "security.protocol": "SASL_SSL",
            "ssl.ca.location": CA_FILE,
            "sasl.mechanism": "PLAIN",
            "sasl.username": self.name,
            "sasl.password": secret or self.password,
        }


def outcome(producer: Producer, topic: str) -> int | None:
    """The error code of one write."""
    try:
        (report,) = send(producer, topic, values([b"attempt"]))
    except KafkaException as refused:
        # librdkafka refuses at once if the topic's metadata has arrived first.
        return refused.args[0].code()
    return report.error().code() if report.error() else None


def passwords_and_api_keys() -> None:
    user, group = User(), unique("shop")
    for operation, resource, name in (("write", "topic", user.topic), ("read", "topic", user.topic), ("read", "group", group)):
        user.allow(operation, resource, name)
    key = user.new_key()["key"]
    produce(user.topic, values([b"by password"]), user.login())
    produce(user.topic, values([b"by key"]), user.login(key) | {"enable.idempotence": True})
    producer = KafkaProducer(
        bootstrap_servers=BOOTSTRAP.split(","),
        security_protocol="SASL_SSL",
        ssl_cafile=CA_FILE,
        sasl_mechanism="PLAIN",
        sasl_plain_username=user.name,
        sasl_plain_password=key,
    )
    producer.send(user.topic, b"by kafka-python").get(TIMEOUT)
    producer.close()

    consumer = new_consumer(group, user.login(key))
    consumer.subscribe([user.topic])
    equal([message.value() for message in take(consumer, 3)], [b"by password", b"by key", b"by kafka-python"])
    consumer.close()


def wrong_credentials() -> None:
    user = User(roles=["producer"])
    for secret in ("not the password", User().new_key()["key"]):
        errors: list[KafkaError] = []
        producer = Producer(client(user.login(secret) | {"error_cb": errors.append}))
        producer.produce(user.topic, b"attempt")

        def is_refused(producer: Producer = producer, errors: list[KafkaError] = errors) -> bool:
            producer.poll(0)
            return any(error.code() == KafkaError._AUTHENTICATION for error in errors)

        wait_for("a failed login", is_refused)
        producer.purge()

    without_sasl = Producer(client({"security.protocol": "SSL", "ssl.ca.location": CA_FILE, "message.timeout.ms": 1000}))
    assert outcome(without_sasl, user.topic) is not None
    equal(stored(user.topic), [])


def acls_and_audit() -> None:
    user, other = User(), new_topic("salaries")
    user.allow("read", "topic", user.topic)
    producer = Producer(client(user.login()))
    for topic in (user.topic, other):
        equal(outcome(producer, topic), KafkaError.TOPIC_AUTHORIZATION_FAILED)
        equal(stored(topic), [])

    admin, new = AdminClient(client(user.login())), unique("new")
    equal(list(admin.list_topics(timeout=TIMEOUT).topics), [user.topic])
    equal(refusal(admin.create_topics([NewTopic(new, 1)])[new].result, TIMEOUT).code(), KafkaError.TOPIC_AUTHORIZATION_FAILED)
    equal(refusal(admin.delete_topics([user.topic])[user.topic].result, TIMEOUT).code(), KafkaError.TOPIC_AUTHORIZATION_FAILED)

    consumer = new_consumer(unique("forbidden"), user.login())
    consumer.subscribe([user.topic])
    (message,) = wait_for("an error", lambda: consumer.consume(1, 0.1))
    equal(message.error().code(), KafkaError.GROUP_AUTHORIZATION_FAILED)
    consumer.close()

    def is_audited() -> bool:
        events = [record["value"] for record in page("__audit")]
        return any(event["event"] == "denied" and event.get("principal") == user.name and user.topic in str(event) for event in events)

    wait_for("the denial in the audit log", is_audited)


def revocations_reach_open_connections() -> None:
    for revoked in ("acls", "api-keys"):
        user = User()
        rule, key = user.allow("write", "topic", user.topic), user.new_key()
        # Without its key the client cannot log in again, and gives up only at this timeout.
        producer = Producer(client(user.login(key["key"]) | {"message.timeout.ms": 5000}))
        wait_for("a write", lambda producer=producer, user=user: outcome(producer, user.topic) is None)
        http("DELETE", f"/v1/{revoked}/{(rule if revoked == 'acls' else key)['id']}")
        before = stored(user.topic)
        assert outcome(producer, user.topic) is not None, revoked
        equal(stored(user.topic), before)


def quotas_slow_a_producer_down() -> None:
    user = User(roles=["producer"], limits={"bytes_per_second": 100_000})
    throttles: list[ThrottleEvent] = []
    producer = Producer(client(user.login() | {"throttle_cb": throttles.append}))
    equal(outcome(producer, user.topic), None)
    began = time.monotonic()
    for _ in range(3):
        (report,) = send(producer, user.topic, values([b"x" * 120_000]))
        equal(report.error(), None)
    # The first two exceed the burst of one second by 1.4 s.
    assert time.monotonic() - began > 1
    assert any(throttle.throttle_time > 0 for throttle in throttles)
    equal(len(stored(user.topic)), 4)


main(passwords_and_api_keys, wrong_credentials, acls_and_audit, revocations_reach_open_connections, quotas_slow_a_producer_down)
