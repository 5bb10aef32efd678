"""Connection URLs, as the Go client takes them."""

from __future__ import annotations

import math
import re
import ssl
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field, replace
from urllib.parse import parse_qsl, unquote

from ._messages_gen import Code
from .errors import AuthenticationError, ConfigurationError

TokenSource = Callable[[], str | Awaitable[str]]

_ADDRESS = re.compile(r"(?:\[([^\[\]]+)\]|([^:\[\]\s]+))(?::([0-9]{1,5}))?")
_DURATION = re.compile(r"([0-9]+\.?[0-9]*|\.[0-9]+)(ns|us|µs|ms|s|m|h)")
_SECONDS = {"ns": 1e-9, "us": 1e-6, "µs": 1e-6, "ms": 1e-3, "s": 1, "m": 60, "h": 3600}
_TEXT_OPTIONS = ("cluster", "name", "region", "password_file", "token", "token_file", "tls_ca", "tls_cert", "tls_key")
_DURATION_OPTIONS = ("timeout", "connect_timeout", "silence")


@dataclass
class Options:
    addresses: list[str]
    timeout: float = 30
    connect_timeout: float = 5
    silence: float = 1
    cluster: str = ""
    name: str = "idb-python"
    region: str = ""
    user: str = ""
    password: str | None = field(default=None, repr=False)
    password_file: str = ""
    token: str | TokenSource | None = field(default=None, repr=False)
    token_file: str = ""
    tls: bool = False
    tls_ca: str = ""
    tls_cert: str = ""
    tls_key: str = ""
    ssl_context: ssl.SSLContext | None = None

    def anonymous(self) -> Options:
        return replace(self, user="", password=None, password_file="", token=None, token_file="")

    def with_login(self, user: str | None, password: str | None, token: str | TokenSource | None) -> Options:
        if not user and not token:
            raise AuthenticationError("a login needs a token or a user", Code.NOT_LOGGED_IN)
        options = replace(self.anonymous(), user=user or "", password=password, token=token)
        options.check()
        return options

    def check(self) -> None:
        has_password = self.password is not None or bool(self.password_file)
        if bool(self.user) != has_password:
            raise ConfigurationError("a login needs both a user and a password or password_file")
        if self.user and (self.token is not None or self.token_file):
            raise ConfigurationError("log in with either a user or a token")
        if self.tls_key and not self.tls_cert:
            raise ConfigurationError("tls_key needs tls_cert")
        if self.ssl_context and (self.tls_ca or self.tls_cert):
            raise ConfigurationError("give either ssl_context or the tls_ options")
        if not (self.connect_timeout > 0 and self.silence > 0):
            raise ConfigurationError("connect_timeout and silence must be positive")
        self.timeout = check_timeout(self.timeout)


def check_timeout(seconds: float) -> float:
    """Returns the timeout, in which 0 means none."""
    if not seconds >= 0:
        raise ConfigurationError(f"a timeout cannot be {seconds}")
    return seconds or math.inf


def parse_url(url: str) -> Options:
    """Reads `idb://USER:PASSWORD@HOST:PORT,HOST/?OPTION=VALUE`. No error repeats the URL, which may have secrets."""
    rest = url.removeprefix("idb://")
    if re.match(r"[A-Za-z][A-Za-z0-9+.-]*://", rest):
        raise ConfigurationError("the URL's scheme must be idb, as in idb://127.0.0.1:7400")
    login = rest.rpartition("@")[0]
    if ":" in unquote(login) and (re.search("[/?@]", login) or ":" in unquote(login.partition(":")[0])):
        raise ConfigurationError("the URL is malformed: percent-encode its user, its password and any other @")
    rest, _, query = rest.partition("?")
    authority, _, path = rest.partition("/")
    if path:
        raise ConfigurationError("an idb URL has no path")
    user, _, hosts = authority.rpartition("@")
    user, colon, password = user.partition(":")
    options = Options([host.strip() for host in hosts.split(",") if host.strip()], user=unquote(user))
    options.password = unquote(password) if colon else None
    if not options.addresses:
        raise ConfigurationError("the URL names no host")
    for address in options.addresses:
        split_address(address)
    for name, value in parse_qsl(query, keep_blank_values=True):
        if name in _TEXT_OPTIONS:
            setattr(options, name, value)
        elif name in _DURATION_OPTIONS:
            setattr(options, name, _duration(name, value))
        elif name == "tls":
            if value.lower() not in ("true", "t", "1", "false", "f", "0"):
                raise ConfigurationError("option tls must be true or false")
            options.tls = value.lower() in ("true", "t", "1")
        elif name != "connections":
            valid = ", ".join((*_DURATION_OPTIONS, *_TEXT_OPTIONS, "tls"))
            raise ConfigurationError(f"unknown option {name!r} (valid options: {valid})")
        elif value != "1":
            raise ConfigurationError("option connections must be 1: this client has one connection per node")
    if (colon and options.password_file) or (options.token is not None and options.token_file):
        raise ConfigurationError("the URL has both a password or token and a file for it")
    return options


def split_address(address: str) -> tuple[str, int]:
    match = _ADDRESS.fullmatch(address)
    if not match or not 0 < int(match[3] or 7400) < 65536:
        raise ConfigurationError(f"{address!r} is not HOST or HOST:PORT")
    return match[1] or match[2], int(match[3] or 7400)


def _duration(name: str, text: str) -> float:
    if text != "0" and (not text or _DURATION.sub("", text)):
        raise ConfigurationError(f"option {name} must be a duration such as 10s or 1m30s")
    return sum(float(number) * _SECONDS[unit] for number, unit in _DURATION.findall(text))
