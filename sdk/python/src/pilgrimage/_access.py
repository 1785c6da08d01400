"""How a client reaches its nodes: their URLs, its credentials, TLS and proxies."""

import os
import re
import ssl
from base64 import b64encode
from typing import NamedTuple
from urllib.parse import SplitResult, quote, unquote, urlsplit
from urllib.request import getproxies, proxy_bypass

import certifi

from ._compression import is_loopback
from ._threads import PerProcess

_HOST = re.compile(r"[\w.:%-]+")
_PATH_CHARACTERS = "/%:@!$&'()*+,;="


def base_url(text: str) -> str:
    """A node's URL in ASCII, to which a route can be appended."""
    try:
        url = urlsplit(text)
        host, port = (url.hostname or "").encode("idna").decode(), url.port
    except ValueError as error:
        raise ValueError(f"invalid URL of a node: {error}") from None
    if "@" in url.netloc:
        raise ValueError("pass credentials as user= and password=, not in the URL")
    if url.scheme not in ("http", "https") or not _HOST.fullmatch(host) or url.query or url.fragment:
        raise ValueError(f"{text!r} is not the URL of a node, such as 'http://localhost:8080'")
    address = (f"[{host}]" if ":" in host else host) + ("" if port is None else f":{port}")
    return f"{url.scheme}://{address}{quote(url.path, safe=_PATH_CHARACTERS)}".rstrip("/")


def is_local(node: str) -> bool:
    return is_loopback(urlsplit(node).hostname or "")


def _basic(user: str, password: str) -> str:
    return f"Basic {b64encode(f'{user}:{password}'.encode()).decode()}"


class Proxy(NamedTuple):
    """`address` is its host and port, and `headers` are its credentials."""

    address: str
    headers: dict[str, str]


class Route(NamedTuple):
    url: SplitResult
    proxy: Proxy | None


def _exempts(entry: str, url: SplitResult) -> bool:
    """Whether an entry of `no_proxy` covers a node. urllib knows no URLs and no star among other entries, and ignores a leading dot."""
    scheme, _, rest = entry.strip().lower().rpartition("://")
    name, host = rest.partition("/")[0], url.hostname or ""
    if scheme not in ("", "all", url.scheme):
        return False
    if name == "*" or (scheme and not name):
        return True
    # A URL names one host, unless that begins with a star.
    covers_subdomains = not scheme or name.startswith("*")
    name = name.removeprefix("*") if scheme else name
    address = f"[{host}]" if ":" in host else host
    port = url.port or (443 if url.scheme == "https" else 80)
    spellings = [host, address, f"{address}:{port}" if scheme else url.netloc]
    return any(own == name or (covers_subdomains and bool(name) and own.endswith(f".{name.removeprefix('.')}")) for own in spellings)


def _route(node: str) -> Route:
    url = urlsplit(node)
    # A proxy from the environment cannot reach a local node.
    proxies = {} if is_local(node) else getproxies()
    setting = proxies.get(url.scheme) or proxies.get("all")
    # Without `no_proxy`, the settings of macOS and Windows may have exceptions.
    if not setting or (any(_exempts(entry, url) for entry in proxies["no"].split(",")) if "no" in proxies else proxy_bypass(url.netloc)):
        return Route(url, None)
    proxy = urlsplit(setting if "://" in setting else f"http://{setting}")
    if proxy.scheme != "http":
        raise ValueError(f"the proxy for {node} must be an http:// URL, not {proxy.scheme}://; set {url.scheme}_proxy, or add the node to no_proxy")
    headers = {} if proxy.username is None else {"proxy-authorization": _basic(unquote(proxy.username), unquote(proxy.password or ""))}
    return Route(url, Proxy(proxy.netloc.rpartition("@")[2] + ("" if proxy.port else ":80"), headers))


def _default_tls() -> ssl.SSLContext:
    file, directory = os.environ.get("SSL_CERT_FILE"), os.environ.get("SSL_CERT_DIR")
    return ssl.create_default_context(cafile=file, capath=None if file else directory) if file or directory else ssl.create_default_context(cafile=certifi.where())


class Access:
    """`headers` go with every request. The TLS context is made on first use, after gevent's patches."""

    def __init__(self, nodes: list[str], token: str | None, user: str | None, password: str | None, tls: ssl.SSLContext | None) -> None:
        if (user is None) != (password is None) or (user is not None and token is not None):
            raise ValueError("pass either token, or both user and password")
        # gevent and truststore replace the class, so `isinstance` would refuse contexts that work.
        if tls and not hasattr(tls, "wrap_socket"):
            raise TypeError(f"tls must be an SSLContext, as from ssl.create_default_context(cafile=FILE), not {type(tls).__name__}")
        self.headers = {"pilgrimage-values": "exact", "user-agent": "pilgrimage-python"}
        if token is not None:
            # The HTTP library's own error would quote the token.
            if not (token and token.isascii() and token.isprintable() and token == token.strip()):
                raise ValueError("the token is empty, or has white space around it or invalid characters")
            self.headers["authorization"] = f"Bearer {token}"
        elif user is not None:
            self.headers["authorization"] = _basic(user, password or "")
        self.routes = {node: _route(node) for node in nodes}
        self.tls = PerProcess(lambda: tls or _default_tls())
