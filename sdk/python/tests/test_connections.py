"""What both clients do on the wire: proxies, idle connections, timeouts and large bodies."""

import asyncio
import gzip
import inspect
import json
import socket
import ssl
import subprocess
import threading
from base64 import b64encode
from contextlib import contextmanager, suppress
from socketserver import StreamRequestHandler, ThreadingTCPServer
from urllib.parse import urlsplit

import pytest
from pilgrimage import AsyncClient, Client, InvalidError, UnavailableError
from pilgrimage._access import Access, base_url
from pilgrimage._standby import Standby
from pilgrimage._standby_process import Renewer
from pilgrimage.testing import Node
from support import TIMEOUT, first_of_each, proxy, serving, values
from test_lifecycle import run


@pytest.fixture(params=[Client, AsyncClient])
def calls(request):
    """Makes calls one after another with one client of each kind, and returns the last result."""

    async def result_of(value):
        return await value if inspect.isawaitable(value) else value

    async def main(url, steps, options):
        client = request.param(url, **options)
        try:
            return [await result_of(step(client)) for step in steps][-1]
        finally:
            await result_of(client.close())

    return lambda url, *steps, **options: asyncio.run(main(url, steps, options))


@pytest.fixture
def environment(monkeypatch):
    """Sets proxy variables, and no others."""
    for name in ("http_proxy", "https_proxy", "all_proxy", "no_proxy"):
        monkeypatch.delenv(name, raising=False)
        monkeypatch.delenv(name.upper(), raising=False)
    return lambda **variables: [monkeypatch.setenv(name, value) for name, value in variables.items()]


@contextmanager
def tunnelling(url):
    """A proxy that connects every tunnel to one node. Yields its address, and the head of each CONNECT."""
    heads = []

    def pipe(read, sink):
        with suppress(OSError):
            while data := read(2**16):
                sink.sendall(data)
            sink.shutdown(socket.SHUT_WR)

    class Handler(StreamRequestHandler):
        def handle(self):
            heads.append(b"".join(iter(self.rfile.readline, b"\r\n")).decode().lower())
            with socket.create_connection(("127.0.0.1", urlsplit(url).port)) as far:
                self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
                (back := threading.Thread(target=pipe, args=(far.recv, self.connection))).start()
                pipe(self.rfile.read1, far)
                far.shutdown(socket.SHUT_RD)
                back.join()

    with ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield f"127.0.0.1:{server.server_address[1]}", heads
        finally:
            server.shutdown()


def test_a_url_is_made_ascii():
    assert base_url("HTTP://Bücher.example:8080/a b/") == "http://xn--bcher-kva.example:8080/a%20b"
    assert base_url("https://[FD00::1]") == "https://[fd00::1]"
    for url in ("http://node:port", "http://no de", "http://[::1"):
        with pytest.raises(ValueError, match="URL of a node"):
            base_url(url)


def test_a_local_node_is_reached_whatever_the_proxy_variables(node, calls, environment, name):
    environment(ALL_PROXY="socks5://127.0.0.1:1", HTTP_PROXY="http://127.0.0.1:1", NO_PROXY="fd00::/8")
    assert calls(node.url, lambda client: client.publish(name, 1)).offset == 0


def test_no_proxy_names_hosts_domains_and_ports(environment):
    environment(ALL_PROXY="proxy.test", NO_PROXY="fd00::/8, fd00::1, 192.0.2.1/32, .inner.test, node.test:81")
    nodes = ["http://[fd00::1]:8080", "http://192.0.2.1:8080", "https://a.inner.test", "http://node.test:81", "http://node.test:82"]
    assert [route.proxy for route in Access(nodes, None, None, None, None).routes.values()] == [None, None, None, None, ("proxy.test:80", {})]


@pytest.mark.parametrize("exempt, is_direct", [("localhost, *", True), ("http://node.test", True), ("http://node.test:81", True), ("http://node.test:81/", True), ("https://node.test", False)])
def test_no_proxy_can_have_a_star_or_a_scheme(environment, exempt, is_direct):
    environment(ALL_PROXY="proxy.test", NO_PROXY=exempt)
    assert (Access(["http://node.test:81"], None, None, None, None).routes["http://node.test:81"].proxy is None) == is_direct


@pytest.mark.parametrize(
    "exempt, direct, proxied",
    [
        (" Node.TEST/ ,,", "http://node.test https://a.node.test:81", "http://anode.test"),
        (".node.test", "http://a.node.test", "http://node.test"),
        ("HTTP://Node.Test/log", "http://node.test:81", "http://a.node.test"),
        ("https://node.test:443", "https://node.test", "https://node.test:81"),
        ("all://*.node.test", "http://a.node.test https://a.node.test", "http://node.test"),
        ("http://", "http://node.test", "https://node.test"),
        ("http://[fd00::1], [fd00::2]:81", "http://[fd00::1]:81 http://[fd00::2]:81", "http://[fd00::2]:82"),
        ("192.0.2.1/24", "http://192.0.2.1:81", "http://192.0.2.2:81"),
    ],
)
def test_no_proxy_is_read_as_httpx_reads_it(environment, exempt, direct, proxied):
    environment(ALL_PROXY="proxy.test", NO_PROXY=exempt)
    routes = Access([*direct.split(), *proxied.split()], None, None, None, None).routes
    assert [node for node, route in routes.items() if route.proxy is None] == direct.split()


def test_the_standby_process_takes_the_clients_route(environment):
    seen = []

    def respond(method, path, headers, body):
        seen.append((path, headers["proxy-authorization"]))
        return 200, {}, b"{}"

    with serving(respond) as url:
        environment(all_proxy=url.replace("//", "//ada:pass@"))
        target = json.loads(json.dumps(Standby(Client("http://node.test")._transport, "/renew").target()))
        Renewer(None, **target)._post(target["urls"][0], {}, TIMEOUT)
    assert seen == [("http://node.test/renew", f"Basic {b64encode(b'ada:pass').decode()}")]


def test_a_proxy_of_another_kind_is_refused_at_once(environment):
    environment(ALL_PROXY="socks5://user:secret@127.0.0.1:1")
    with pytest.raises(ValueError, match="set https_proxy, or add the node to no_proxy") as raised:
        Client("https://node.test")
    assert "secret" not in str(raised.value)


def test_a_request_goes_through_a_proxy_with_its_credentials(calls, environment):
    seen = []

    def respond(method, path, headers, body):
        seen.append((path, headers["host"], headers["proxy-authorization"], headers["authorization"]))
        return 200, {}, b'{"topics":[]}'

    with serving(respond) as url:
        environment(http_proxy=url.replace("//", "//ada:p%40ss@"))
        assert calls("http://node.test:8080/log", lambda client: client.topics.list(), token="token") == []
    assert seen == [("http://node.test:8080/log/v1/topics", "node.test:8080", f"Basic {b64encode(b'ada:p@ss').decode()}", "Bearer token")]


def test_tls_goes_through_a_tunnel_and_trusts_the_authorities_of_the_environment(calls, environment, monkeypatch, tmp_path):
    certificate, key = tmp_path / "certificate.pem", tmp_path / "key.pem"
    making = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=node.test -addext subjectAltName=DNS:node.test"
    subprocess.run([*making.split(), "-keyout", key, "-out", certificate], check=True, capture_output=True)
    (tmp_path / "password").write_text("password of admin")
    flags = ["--auth", f"--admin-password-file={tmp_path}/password", f"--tls-cert={certificate}", f"--tls-key={key}"]
    login = {"user": "admin", "password": "password of admin"}
    with Node(*flags) as node, tunnelling(node.url) as (address, heads):
        environment(https_proxy=f"http://ada:pass@{address}")
        steps = [lambda client: client.publish("topic", "x" * 500_000)] * 2
        assert calls("https://node.test", *steps, tls=ssl.create_default_context(cafile=certificate), **login).offset == 1
        monkeypatch.setenv("SSL_CERT_FILE", str(certificate))
        assert calls("https://node.test", *steps, **login).offset == 3
        assert len(heads) == 2, "each client keeps its connection"
        target = Standby(Client("https://node.test", **login)._transport, "/v1/queues/topic/acquire").target()
        assert "messages" in Renewer(None, **target)._post(target["urls"][0], {}, TIMEOUT)
    for head in heads:
        assert head.startswith("connect node.test:443 ") and head.count("authorization:") == head.count("proxy-authorization:") == 1


def test_the_name_of_a_file_is_no_tls_context(calls):
    with pytest.raises(TypeError, match="create_default_context"):
        calls("https://localhost", tls="ca.pem")


def test_a_gateway_may_send_interim_responses_and_spell_its_encoding_in_any_way(calls):
    class Handler(StreamRequestHandler):
        def handle(self):
            while line := self.rfile.readline():
                b"".join(iter(self.rfile.readline, b"\r\n"))
                body = gzip.compress(b'{"name":"%b"}' % line.split()[1].rpartition(b"/")[2])
                self.wfile.write(b"HTTP/1.1 102 Processing\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n")
                self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Encoding: GZIP \r\nContent-Length: %d\r\n\r\n%b" % (len(body), body))

    with ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            steps = [lambda client: client.topics.describe("first"), lambda client: client.topics.describe("second")]
            assert calls(f"http://127.0.0.1:{server.server_address[1]}", *steps, retry_for=0) == {"name": "second"}
        finally:
            server.shutdown()


def test_a_connection_that_was_closed_while_idle_costs_no_attempt(calls):
    with Node() as node:

        def restart(_):
            node.kill()
            node.start()
            # Under asyncio, the event loop notices the end of a connection.
            return asyncio.sleep(0.1)

        assert calls(node.url, lambda client: client.publish("topic", 1), restart, lambda client: client.publish("topic", 2), retry_for=0).offset == 1


def test_a_deletion_whose_response_is_lost_is_known_to_be_repeated(node, client, calls, name):
    client.topics.create(name)
    with proxy(node.url, first_of_each(name)) as url:
        calls(url, lambda flaky: flaky.topics.delete(name))
    assert client.topics.list(name) == []


@pytest.mark.parametrize("size", [1, 2**25])
def test_a_node_that_reads_nothing_times_out(calls, size):
    with socket.create_server(("127.0.0.1", 0)) as hung, pytest.raises(UnavailableError) as raised:
        calls(f"http://127.0.0.1:{hung.getsockname()[1]}", lambda client: client.publish("topic", "x" * size), timeout=1, retry_for=0)
    assert raised.value.code == "timeout"


def test_a_body_that_is_too_large_gets_the_nodes_refusal(node, calls, name):
    with pytest.raises(InvalidError) as raised:
        calls(node.url, lambda client: client.publish(name, "x" * 2**25), retry_for=TIMEOUT)
    assert raised.value.status == 413


def test_a_lookup_has_all_headers_of_a_record(node, client, calls, name):
    headers = {"long": "x" * 60_000, "text": "Grüße…", **{f"header-{n}": "v" for n in range(62)}}
    client.topics.create(name, cleanup="compact")
    client.publish(name, 1, key="k", headers=headers)
    assert calls(node.url, lambda reader: reader.lookup(name, "k")).headers == headers


@pytest.mark.parametrize("key", ["/docs/a%20b", " a ", "é", b"\xff"])
def test_a_lookup_has_the_key_of_its_record(client, name, key):
    client.topics.create(name, cleanup="compact")
    client.publish(name, 1, key=key)
    assert client.lookup(name, key).key == key


def test_a_header_that_only_looks_binary_stays_text(client, name):
    client.publish(name, 1, headers=(headers := {"a;base64": "base64:-_8", "b;base64": "base64:é", "c;base64": "base64:AQ"}))
    assert [record.headers for record in client.read(name)] == [headers]


def test_a_fork_waits_for_the_import_of_aiohttp(node, name):
    program = """
import warnings
warnings.simplefilter("ignore", DeprecationWarning)
importing = threading.Event()
class Slow:
    def find_spec(module, *_):
        if module == "aiohttp.client":
            importing.set()
            time.sleep(0.5)
sys.meta_path.insert(0, Slow)
threading.Thread(target=AsyncClient, args=[url]).start()
importing.wait()
if not os.fork():
    signal.alarm(20)
    AsyncClient(url)
    os._exit(0)
assert os.wait()[1] == 0
"""
    assert run(program, node.url, name).stderr == ""


def test_no_request_is_logged_and_an_open_client_ends_in_silence(node, client, name):
    program = """
import logging
logging.basicConfig(level=logging.INFO)
Client(url).publish(name, "blocking")
assert "aiohttp" not in sys.modules
client, loop = AsyncClient(url), asyncio.new_event_loop()
loop.run_until_complete(client.publish(name, "open loop"))
loop = asyncio.new_event_loop()
loop.run_until_complete(client.publish(name, "closed loop"))
loop.close()
asyncio.run(client.publish(name, "ended loop"))
"""
    assert run(program, node.url, name).stderr == ""
    assert values(client, name) == ["blocking", "open loop", "closed loop", "ended loop"]
