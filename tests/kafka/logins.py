"""Logs in with SCRAM, OAUTHBEARER and client certificates.

Needs what `security` needs, and a node that trusts the CA of `pilgrimage tls init` for clients too. BINARY is the command, and
OIDC_ISSUER a provider that grants any client a token of a few seconds with the roles producer and consumer.
"""

import os
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import requests
from common import (
    BOOTSTRAP,
    CA_FILE,
    TIMEOUT,
    Settings,
    client,
    equal,
    http,
    main,
    metric,
    new_consumer,
    new_topic,
    numbered,
    page,
    produce,
    send,
    stored,
    take,
    unique,
    values,
    wait_for,
)
from confluent_kafka import KafkaError, Producer
from kafka import KafkaProducer
from kafka.net.sasl.oauth import AbstractTokenProvider

TOKEN_URL = os.environ["OIDC_ISSUER"] + "/token"
TLS = {"security.protocol": "SSL", "ssl.ca.location": CA_FILE}
SASL = TLS | {"security.protocol": "SASL_SSL"}


def new_user(*roles: str) -> str:
    name = unique("user")
    http("PUT", f"/v1/users/{name}", json={"roles": roles})
    return name


def new_key(user: str) -> Any:
    return http("POST", "/v1/api-keys", json={"user": user, "name": "kafka"})


def new_token(name: str) -> str:
    response = requests.post(TOKEN_URL, {"grant_type": "client_credentials"}, auth=(name, "secret"), timeout=TIMEOUT)
    return response.json()["access_token"]


def password(mechanism: str, name: str, secret: str) -> Settings:
    return SASL | {"sasl.mechanism": mechanism, "sasl.username": name, "sasl.password": secret}


def certificate(name: str) -> Settings:
    folder = Path(CA_FILE).parent
    subprocess.run([os.environ["BINARY"], "tls", "client", name, "--dir", folder], check=True, capture_output=True)
    return {"ssl.certificate.location": f"{folder}/client-{name}.pem", "ssl.key.location": f"{folder}/client-{name}-key.pem"}


def kafka_python(**settings: Any) -> KafkaProducer:
    return KafkaProducer(bootstrap_servers=BOOTSTRAP.split(","), security_protocol="SASL_SSL", ssl_cafile=CA_FILE, **settings)


def read(topic: str, count: int, settings: Settings) -> list[bytes]:
    consumer = new_consumer(unique("shop"), settings)
    consumer.subscribe([topic])
    messages = take(consumer, count)
    consumer.close()
    return [message.value() for message in messages]


def is_refused(settings: Settings, reason: str) -> None:
    """The client is told the reason."""
    errors: list[KafkaError] = []
    producer = Producer(client(settings | {"error_cb": errors.append, "log_level": 0}))

    def failures() -> list[str]:
        producer.poll(0)
        return [error.str() for error in errors if error.code() == KafkaError._AUTHENTICATION]

    failure = wait_for("a failed login", failures)[0]
    assert reason in failure, failure


def wait_for_audit(detail: str, principal: str | None) -> None:
    def is_audited() -> bool:
        events = [record["value"] for record in page("__audit")]
        return any(detail in (event.get("detail") or "") and event.get("principal") == principal for event in events)

    wait_for(f"an audit event with {detail!r}", is_audited)


def reauthentications() -> float:
    """OAUTHBEARER logins that succeeded, less new connections."""
    logins = metric('pilgrimage_kafka_requests_total{api="SaslAuthenticate"}')
    failures = metric('pilgrimage_kafka_errors_total{api="SaslAuthenticate",error="SASL_AUTHENTICATION_FAILED"}')
    return logins - failures - metric('pilgrimage_kafka_requests_total{api="ApiVersions"}')


def outlive_a_token(write: Callable[[bytes], object]) -> list[bytes]:
    """Writes until the first token has expired and a connection has authenticated again. Returns what was written."""
    before, written = reauthentications(), []
    probe = {"authorization": f"Bearer {new_token('probe')}"}
    whoami = http("GET", "/v1/cluster")["nodes"][0]["url"] + "/v1/whoami"

    def is_done() -> bool:
        has_expired = requests.get(whoami, headers=probe, verify=CA_FILE, timeout=TIMEOUT).status_code == 401
        written.extend(numbered(1, len(written)))
        write(written[-1])
        time.sleep(0.1)
        return has_expired and reauthentications() > before

    wait_for("a reauthentication", is_done)
    return written


def librdkafka_fetches_and_renews_oidc_tokens() -> None:
    topic = new_topic("shop")
    settings = SASL | {
        "sasl.mechanism": "OAUTHBEARER",
        "sasl.oauthbearer.method": "oidc",
        "sasl.oauthbearer.token.endpoint.url": TOKEN_URL,
        "sasl.oauthbearer.client.id": "shop",
        "sasl.oauthbearer.client.secret": "secret",
        "sasl.oauthbearer.extensions": "logicalCluster=any",
    }
    producer, consumer = Producer(client(settings | {"enable.idempotence": True})), new_consumer(unique("shop"), settings)
    consumer.subscribe([topic])

    def write_and_read(value: bytes) -> None:
        equal(send(producer, topic, values([value]))[0].error(), None)
        equal(take(consumer, 1)[0].value(), value)

    write_and_read(b"first")
    equal([b"first", *outlive_a_token(write_and_read)], stored(topic))
    consumer.close()


def kafka_python_renews_oidc_tokens() -> None:
    class Tokens(AbstractTokenProvider):
        def token(self) -> str:
            return new_token("shop")

    topic, producer = new_topic("shop"), kafka_python(sasl_mechanism="OAUTHBEARER", sasl_oauth_token_provider=Tokens())
    producer.send(topic, b"first").get(TIMEOUT)
    equal([b"first", *outlive_a_token(lambda value: producer.send(topic, value).get(TIMEOUT))], stored(topic))
    producer.close()


def scram_with_api_keys() -> None:
    key = new_key(new_user("producer", "consumer"))
    # During the overlap, kafka-python has the new secret and the other clients have the old one.
    rotated = http("POST", f"/v1/api-keys/{key['id']}/rotate", json={})
    for mechanism in ("SCRAM-SHA-256", "SCRAM-SHA-512"):
        topic, settings = new_topic("shop"), password(mechanism, key["id"], key["key"])
        produce(topic, values([b"librdkafka"]), settings)
        producer = kafka_python(sasl_mechanism=mechanism, sasl_plain_username=key["id"], sasl_plain_password=rotated["key"])
        producer.send(topic, b"kafka-python").get(TIMEOUT)
        producer.close()
        # The librdkafka in Debian 12 and Ubuntu 24.04 repeats its nonce.
        flags = [f"-X{name}={value}" for name, value in settings.items()]
        subprocess.run(["kcat", "-b", BOOTSTRAP, "-P", "-t", topic, *flags], input=b"kcat\n", check=True, timeout=TIMEOUT)
        equal(read(topic, 3, settings), [b"librdkafka", b"kafka-python", b"kcat"])


def client_certificates() -> None:
    topic, writer, reader = new_topic("shop"), new_user("producer"), new_user("consumer")
    as_writer, as_reader, as_stranger = certificate(writer), certificate(reader), certificate(unique("stranger"))
    large = b"x" * 200_000
    produce(topic, values([large]), TLS | as_writer)
    (report,) = send(Producer(client(TLS | as_reader)), topic, values([b"denied"]))
    equal(report.error().code(), KafkaError.TOPIC_AUTHORIZATION_FAILED)

    # SASL decides if a client has both.
    by_key = password("PLAIN", writer, new_key(writer)["key"])
    for other in (as_reader, as_stranger):
        produce(topic, values([b"by key"]), by_key | other)
    is_refused(password("PLAIN", writer, "not the password") | as_writer, "wrong")

    (report,) = send(Producer(client(TLS | as_stranger | {"message.timeout.ms": 2000, "log_level": 0})), topic, values([b"denied"]))
    equal(report.error().code(), KafkaError._MSG_TIMED_OUT)
    wait_for_audit("common name is not a user", None)
    equal(read(topic, 3, TLS | as_reader), [large, b"by key", b"by key"])


def refusals_name_their_cause() -> None:
    user = new_user("producer")
    key, other = new_key(user), new_key(user)
    is_refused(password("SCRAM-SHA-256", user, key["key"]), "not the id of an API key")
    is_refused(password("SCRAM-SHA-512", key["id"], other["key"]), "not the API key that has this id")
    wait_for_audit("not the API key that has this id", user)
    http("POST", f"/v1/api-keys/{key['id']}/rotate", json={"overlap": "1ms"})
    is_refused(password("SCRAM-SHA-256", key["id"], key["key"]), "was rotated")
    http("DELETE", f"/v1/api-keys/{key['id']}")
    is_refused(password("SCRAM-SHA-256", key["id"], key["key"]), "not the id of an API key")
    unsigned = {"sasl.mechanism": "OAUTHBEARER", "enable.sasl.oauthbearer.unsecure.jwt": True, "sasl.oauthbearer.config": "principal=admin"}
    is_refused(SASL | unsigned, "token")


main(
    librdkafka_fetches_and_renews_oidc_tokens,
    kafka_python_renews_oidc_tokens,
    scram_with_api_keys,
    client_certificates,
    refusals_name_their_cause,
)
