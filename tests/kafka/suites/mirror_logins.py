"""Client files that Java accepts, OAUTHBEARER and the export of ACLs, against one Apache Kafka broker. See `run`."""

import base64
import json
import ssl
import subprocess
import threading
import time
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs

from confluent_kafka import KafkaError, KafkaException, TopicPartition
from confluent_kafka.admin import (
    AclBinding,
    AclBindingFilter,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    NewPartitions,
    NewTopic,
)
from drivers import tool
from harness import (
    BINARY,
    ENVIRONMENT,
    PASSWORD,
    TIMEOUT,
    Kafka,
    Node,
    cleanup,
    equal,
    free_address,
    main,
    numbered,
    properties,
    run,
    wait_for,
)
from sides import Pair, Settings, Side, done, says

SECURITY = "org.apache.kafka.common.security"
OAUTH_MODULE = f"{SECURITY}.oauthbearer.OAuthBearerLoginModule required"
SECRET = "the-secret-of-the-mirror"
PROTOCOLS = {"CLIENT": "PLAINTEXT", "CONTROLLER": "PLAINTEXT", "MUTUAL": "SSL", "OPTIONAL": "SASL_SSL", "OAUTH": "SASL_PLAINTEXT"}
TRUST: Settings = {"ssl.truststore.type": "PEM", "ssl.truststore.location": "ca.pem"}

addresses: dict[str, str] = {}


def certify(name: str, subject: str, issuer: str = "", extension: str = "basicConstraints=CA:false") -> None:
    """Writes NAME.key and NAME.pem. Without an issuer, the certificate is self-signed."""
    signer = f"-CA {issuer}.pem -CAkey {issuer}.key" if issuer else ""
    run(f"openssl req -x509 -config /dev/null -newkey rsa:2048 -nodes -keyout {name}.key -out {name}.pem -subj {subject} -addext {extension} {signer}".split())


def keystore(file: str, *names: str) -> Settings:
    for name in names:
        run(f"openssl pkcs12 -export -inkey {name}.key -in {name}.pem -name {name} -passout pass:changeit -out one.p12".split())
        run(f"keytool -importkeystore -srckeystore one.p12 -srcstorepass changeit -destkeystore {file} -deststorepass changeit".split())
    return {"ssl.keystore.location": file, "ssl.keystore.password": "changeit"}


def encoded(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


class Provider:
    """An identity provider for the client `mirror`. It serves its keys over HTTP, and its tokens over HTTPS."""

    def __init__(self) -> None:
        self.lifetime, self.is_down, self.issued = 3600, False, 0
        certify("signer", "/CN=signer")
        modulus = bytes.fromhex(run("openssl rsa -in signer.key -noout -modulus".split()).split("=")[1])
        self.keys = {"keys": [{"kty": "RSA", "kid": "one", "alg": "RS256", "use": "sig", "n": encoded(modulus), "e": "AQAB"}]}
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain("broker.pem", "broker.key")
        self.keys_url, self.token_url = f"http://{self.serve(None)}/keys", f"https://{self.serve(tls)}/token"

    def serve(self, tls: ssl.SSLContext | None) -> str:
        provider, address = self, free_address()

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                self.respond(200, provider.keys)

            def do_POST(self) -> None:
                form = parse_qs(self.rfile.read(int(self.headers["content-length"])).decode())
                self.respond(*provider.grant(base64.b64decode(self.headers["authorization"].removeprefix("Basic ")).decode(), form))

            def respond(self, status: int, body: object) -> None:
                data = json.dumps(body).encode()
                self.send_response(status)
                self.send_header("content-length", str(len(data)))
                self.end_headers()
                self.wfile.write(data)

            def log_message(self, *_: object) -> None:
                """Keeps the suite's output short."""

        server = cleanup.enter_context(ThreadingHTTPServer(("127.0.0.1", int(address.split(":")[1])), Handler))
        if tls:
            server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        cleanup.callback(server.shutdown)
        return address

    def grant(self, credentials: str, form: dict[str, list[str]]) -> tuple[int, object]:
        """The scope becomes the token's audience."""
        if self.is_down:
            return 503, {}
        if credentials != f"mirror:{SECRET}" or form["grant_type"] != ["client_credentials"]:
            return 401, {"error": "invalid_client", "error_description": f"unknown: {credentials}"}
        self.issued += 1
        return 200, {"access_token": self.token(form["scope"][0]), "token_type": "Bearer", "expires_in": self.lifetime}

    def token(self, audience: str) -> str:
        now = int(time.time())
        claims = {"iss": "provider", "sub": "mirror", "aud": audience, "iat": now, "exp": now + self.lifetime}
        signed = ".".join(encoded(json.dumps(it).encode()) for it in ({"alg": "RS256", "kid": "one"}, claims))
        return f"{signed}.{encoded(subprocess.check_output('openssl dgst -sha256 -sign signer.key'.split(), input=signed.encode()))}"


def start_kafka(provider: Provider) -> Kafka:
    addresses.update({name: free_address() for name in PROTOCOLS})
    ENVIRONMENT["JAVA_TOOL_OPTIONS"] = f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={provider.keys_url},{provider.token_url}"
    users = " ".join(f'user_{it}="{SECRET}"' for it in ("mirror", "ada", "bob"))
    settings = keystore("broker.p12", "broker") | TRUST | {
        "listeners": ",".join(f"{name}://{address}" for name, address in addresses.items()),
        "listener.security.protocol.map": ",".join(map(":".join, PROTOCOLS.items())),
        "controller.quorum.voters": f"1@{addresses['CONTROLLER']}",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:ANONYMOUS;User:mirror;User:CN=mirror",
        "listener.name.mutual.ssl.client.auth": "required",
        "listener.name.optional.ssl.client.auth": "requested",
        "listener.name.optional.sasl.enabled.mechanisms": "PLAIN",
        "listener.name.optional.plain.sasl.jaas.config": f"{SECURITY}.plain.PlainLoginModule required {users};",
        "listener.name.oauth.sasl.enabled.mechanisms": "OAUTHBEARER",
        "listener.name.oauth.oauthbearer.sasl.jaas.config": f"{OAUTH_MODULE};",
        "listener.name.oauth.oauthbearer.sasl.server.callback.handler.class": f"{SECURITY}.oauthbearer.OAuthBearerValidatorCallbackHandler",
        # With any limit, a session also ends with its token.
        "listener.name.oauth.oauthbearer.connections.max.reauth.ms": 3_600_000,
        "sasl.oauthbearer.jwks.endpoint.url": provider.keys_url,
        "sasl.oauthbearer.expected.issuer": "provider",
        "sasl.oauthbearer.expected.audience": "kafka",
    }
    kafka = Kafka(settings)
    kafka.address = addresses["CLIENT"]
    return kafka


def client_file(listener: str, settings: Settings) -> str:
    return properties("login", {"bootstrap.servers": addresses[listener], "security.protocol": PROTOCOLS[listener]} | settings)


def copies(pair: Pair, topic: str, listener: str, settings: Settings, is_javas: bool = True) -> None:
    pair.old.create(topic)
    pair.old.write(topic, numbered(0, 10))
    origin = client_file(listener, settings)
    if is_javas:
        says(run(tool("TopicCommand", addresses[listener], f"--list --command-config {origin}")), topic)
    warnings = pair.mirror(f"run {topic} --until-caught-up", origin=origin).stderr
    assert "no effect" not in warnings, warnings
    pair.compare(topic)


def the_key_that_the_broker_trusts_is_chosen(pair: Pair) -> None:
    certify("client", "/CN=mirror", "ca")
    copies(pair, "two-keys", "MUTUAL", TRUST | keystore("both.p12", "web", "client"))


def an_optional_certificate_that_the_broker_does_not_trust_is_not_sent(pair: Pair) -> None:
    run("keytool -importcert -noprompt -file ca.pem -keystore trust.jceks -storetype JCEKS -storepass changeit".split())
    ENVIRONMENT["KAFKA_USER"] = "mirror"
    properties("secrets", {"kafka": SECRET})
    Path("store").write_text("changeit\n")
    classes = {"env": "EnvVar", "file": "File", "dir": "Directory"}
    settings: Settings = {f"config.providers.{name}.class": f"org.apache.kafka.common.config.provider.{it}ConfigProvider" for name, it in classes.items()}
    settings |= keystore("web.p12", "web") | {
        "config.providers": ",".join(classes),
        "ssl.keystore.password": "${dir:.:store}",
        "ssl.truststore.type": "JCEKS",
        "ssl.truststore.location": "trust.jceks",
        "sasl.mechanism": "PLAIN",
        "sasl.jaas.config": SECURITY + '.plain.PlainLoginModule required /* ours */ username="${env:KAFKA_USER}" password="${file:secrets.properties:kafka}";',
    }
    copies(pair, "providers", "OPTIONAL", settings)


def oauth_checks(provider: Provider) -> list[Callable[[Pair], None]]:
    base = {"sasl.mechanism": "OAUTHBEARER", "sasl.oauthbearer.token.endpoint.url": provider.token_url}
    handler = {"sasl.login.callback.handler.class": f"{SECURITY}.oauthbearer.OAuthBearerLoginCallbackHandler"}
    trust = " ".join(f'{name}="{value}"' for name, value in TRUST.items())

    def login(secret: str = SECRET, scope: str = "kafka", options: str = trust) -> Settings:
        return base | handler | {"sasl.jaas.config": f'{OAUTH_MODULE} clientId="mirror" clientSecret="{secret}" scope="{scope}" extension_pool="one" {options};'}

    def each_spelling_of_client_credentials_copies(pair: Pair) -> None:
        copies(pair, "oauth.jaas", "OAUTH", login())
        newer = {"sasl.oauthbearer.client.credentials.client.id": "mirror", "sasl.oauthbearer.client.credentials.client.secret": SECRET}
        copies(pair, "oauth.newer", "OAUTH", base | handler | newer | {"sasl.oauthbearer.scope": "kafka", "sasl.jaas.config": f"{OAUTH_MODULE} {trust};"})
        before = provider.issued
        pair.mirror("check oauth.jaas", origin=client_file("OAUTH", login()))
        equal(provider.issued, before + 1)
        Path("token").write_text(provider.token("kafka"))
        copies(pair, "oauth.file", "OAUTH", base | {"sasl.oauthbearer.token.endpoint.url": Path("token").resolve().as_uri()}, is_javas=False)

    def a_refusal_names_its_cause_and_no_secret(pair: Pair) -> None:
        for settings, words in (
            (login(secret=f"not-{SECRET}"), (provider.token_url, "401", "id and secret")),
            (login(scope="other"), ("refused the token", "invalid_token", "audience")),
            (login(options=""), ("certificate", "ssl.truststore.location")),
        ):
            refusal = pair.mirror("check oauth.jaas", [1], client_file("OAUTH", settings)).stderr
            says(refusal, *words)
            assert SECRET not in refusal and "eyJ" not in refusal, refusal

    def a_copy_outlasts_its_tokens_and_an_outage_of_the_provider(pair: Pair) -> None:
        provider.lifetime, before = 5, provider.issued
        pair.old.create("oauth.long")
        usual, pair.origin = pair.origin, client_file("OAUTH", login())
        copy, pair.origin = pair.start("run oauth.long"), usual
        copy.wait_for("renewed tokens", lambda: provider.issued >= before + 3)
        pair.old.write("oauth.long", numbered(0, 10))
        pair.follows(copy, "oauth.long")
        provider.is_down = True
        copy.wait_for("the outage to show", lambda: "503" in str(copy.progress()))
        pair.old.write("oauth.long", numbered(10, 20))
        provider.is_down = False
        pair.follows(copy, "oauth.long")
        copy.interrupt()

    return [each_spelling_of_client_credentials_copies, a_refusal_names_its_cause_and_no_secret, a_copy_outlasts_its_tokens_and_an_outage_of_the_provider]


def rights(side: Side, topic: str) -> set[str]:
    """The calls on a topic that succeed. None of them removes anything."""

    def write() -> None:
        errors, producer = [], side.producer({"enable.idempotence": False})
        producer.produce(topic, b"more", partition=0, on_delivery=lambda error, _: errors.append(error))
        equal(producer.flush(TIMEOUT), 0)
        if errors[0]:
            raise KafkaException(errors[0])

    def read() -> None:
        consumer = side.consumer("readers")
        consumer.assign([TopicPartition(topic, 0, 0)])
        error = consumer.poll(TIMEOUT).error()
        consumer.close()
        if error:
            raise KafkaException(error)

    def describe() -> None:
        if error := side.admin.list_topics(topic, TIMEOUT).topics[topic].error:
            raise KafkaException(error)

    change = ConfigResource("topic", topic, incremental_configs=[ConfigEntry("retention.ms", "-1", incremental_operation=AlterConfigOpType.SET)])
    calls: dict[str, Callable[[], Any]] = {
        "describe": describe,
        "read": read,
        "write": write,
        "create": lambda: done(side.admin.create_topics([NewTopic(f"{topic}2", 1)], validate_only=True)),
        "grow": lambda: done(side.admin.create_partitions([NewPartitions(topic, 2)], validate_only=True)),
        "configure": lambda: done(side.admin.incremental_alter_configs([change], validate_only=True)),
        "trim": lambda: done(side.admin.delete_records([TopicPartition(topic, 0, 0)])),
    }
    allowed = set()
    for name, call in calls.items():
        try:
            call()
            allowed.add(name)
        except KafkaException as error:
            equal((topic, name, error.args[0].code()), (topic, name, KafkaError.TOPIC_AUTHORIZATION_FAILED))
            if name == "describe":
                break
    return allowed


def exported_acls_give_the_rights_of_kafka_or_fewer(pair: Pair) -> None:
    topics = ("shop.orders", "shop.pay", "logs", "news")
    for topic in topics:
        for side in (pair.old, pair.new):
            side.create(topic)
            side.write(topic, ["first"])
    acls = [
        ("topic", "shop.", "prefixed", "User:ada", "*", "all", "allow"),
        ("topic", "shop.pay", "literal", "User:ada", "*", "delete", "deny"),
        ("topic", "logs", "literal", "User:ada", "*", "alter", "allow"),
        ("topic", "logs", "literal", "User:ada", "192.0.2.1", "write", "allow"),
        ("topic", "shop.", "prefixed", "User:bob", "*", "read", "allow"),
        ("topic", "shop.", "prefixed", "User:bob", "*", "write", "allow"),
        ("topic", "shop.pay", "literal", "User:bob", "127.0.0.1", "write", "deny"),
        ("topic", "shop.pay", "literal", "User:*", "*", "read", "deny"),
        ("topic", "news", "literal", "User:*", "*", "read", "allow"),
        ("group", "readers", "literal", "User:*", "*", "read", "allow"),
        ("topic", "logs", "literal", "User:CN=eve,O=shop", "*", "read", "allow"),
    ]
    done(pair.old.admin.create_acls([AclBinding(*it) for it in acls]))
    every = AclBindingFilter("any", None, "any", None, None, "any", "any")
    wait_for("the ACLs", lambda: len(pair.old.admin.describe_acls(every).result(TIMEOUT)) == len(acls))
    # This command knows no node.
    export = [BINARY, "mirror", "acls", "--from", pair.origin]
    left_out = {it["acl"]: " ".join(it["why"]) for it in json.loads(run([*export, "-o", "json"]))["x-not-exported"]}
    says(left_out["ALLOW User:CN=eve,O=shop READ on TOPIC logs"], "--user 'NAME=User:CN=eve,O=shop'")
    says(left_out["ALLOW User:bob WRITE on TOPIC prefix shop."], "DENY User:bob WRITE on TOPIC shop.pay from 127.0.0.1")
    Path("acls.yaml").write_text(run([*export, "--user", "eve=User:CN=eve,O=shop"]))
    run([*pair.program, "apply", "-f", "acls.yaml"])
    says(run([*pair.program, "diff", "-f", "acls.yaml", "--check"]), "No changes.")
    assert {"ada", "bob", "eve"} <= {it["name"] for it in pair.node.get("/v1/users")["users"]}
    lost = {}
    for user in ("ada", "bob"):
        login = {"security.protocol": "SASL_SSL", "sasl.mechanism": "PLAIN", "sasl.username": user}
        key = pair.node.post("/v1/api-keys", {"user": user, "name": "kafka"})["key"]
        old = Side(addresses["OPTIONAL"], login | {"ssl.ca.location": "ca.pem", "sasl.password": SECRET})
        new = Side(pair.node.address, login | {"ssl.ca.location": "tls/ca.pem", "sasl.password": key})
        for topic in topics:
            there, here = rights(old, topic), rights(new, topic)
            assert here <= there, (user, topic, here - there)
            lost |= {(user, topic): there - here} if here != there else {}
        equal(rights(new, "news"), {"describe", "read"})
    equal(lost, {("bob", "shop.orders"): {"write"}})
    plain = {"sasl.mechanism": "PLAIN", "sasl.username": "bob", "sasl.password": SECRET}
    says(pair.mirror("acls", [1], client_file("OPTIONAL", TRUST | plain)).stderr, "Describe on the cluster")


def logins() -> None:
    # The broker has the subject of its CA, as when someone gives the same answers for both.
    certify("ca", "/O=shop/CN=kafka", extension="basicConstraints=critical,CA:true")
    certify("broker", "/O=shop/CN=kafka", "ca", "subjectAltName=IP:127.0.0.1")
    certify("web", "/CN=web")
    provider, node = Provider(), Node(secure=True)
    admin = {"security.protocol": "SASL_SSL", "ssl.ca.location": "tls/ca.pem", "sasl.mechanism": "PLAIN", "sasl.username": "admin", "sasl.password": PASSWORD}
    pair = Pair(start_kafka(provider), node, settings=admin)
    key = node.post("/v1/api-keys", {"user": "admin", "name": "mirror"})["key"]
    pair.program = ["env", f"PILGRIMAGE_TOKEN={key}", *pair.program, "--ca-file", "tls/ca.pem"]
    pair.check(
        the_key_that_the_broker_trusts_is_chosen,
        an_optional_certificate_that_the_broker_does_not_trust_is_not_sent,
        *oauth_checks(provider),
        exported_acls_give_the_rights_of_kafka_or_fewer,
    )


main(logins)
