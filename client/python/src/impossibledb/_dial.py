"""Opens a connection: TLS, the hello and the login."""

from __future__ import annotations

import asyncio
import base64
import contextlib
import hashlib
import hmac
import inspect
import math
import os
import ssl
import stringprep
import time
import unicodedata
from pathlib import Path

from . import _messages_gen as wire
from ._connection import Connection
from ._messages_gen import Code
from ._options import Options, split_address
from .errors import AuthenticationError, ConfigurationError, Error, InvalidRequestError, UnavailableError

_PROTOCOL_VERSION = 2


async def dial(address: str, options: Options, cluster_id: str, dev_port: int) -> Connection:
    try:
        return await asyncio.wait_for(_open(address, options, cluster_id, dev_port), options.connect_timeout)
    except ssl.SSLCertVerificationError as error:
        problem = f"{address}: its certificate is not trusted: {error.verify_message} (set tls_ca to the cluster's CA)"
        raise ConfigurationError(problem, Code.NOT_TRUSTED) from error
    except (OSError, UnicodeError, asyncio.TimeoutError) as error:
        raise UnavailableError(f"{address}: {str(error) or type(error).__name__}", Code.UNAVAILABLE) from error


async def _open(address: str, options: Options, cluster_id: str, dev_port: int) -> Connection:
    connection = await _connect(address, options)
    try:
        hello = wire.Hello("idb", 1, _PROTOCOL_VERSION, options.name, cluster_id, signs=True, dev_port=dev_port)
        [connection.hello] = await connection.request(wire.KIND_HELLO, hello, math.inf)
        if connection.hello.version < _PROTOCOL_VERSION:
            problem = f"{address}: {connection.hello.server} speaks protocol 1 (upgrade the cluster and finalize it)"
            raise InvalidRequestError(problem, Code.BAD_VERSION)
        if options.user:
            await _log_in(connection, options)
        elif options.token is not None or options.token_file:
            until = await _send_token(connection, options)
            connection.on_close.append(asyncio.create_task(_renew_token(connection, options, until)).cancel)
    except BaseException:
        connection.close("the handshake failed")
        raise
    return connection


async def _connect(address: str, options: Options) -> Connection:
    host, port = split_address(address)
    loop = asyncio.get_running_loop()

    def protocol() -> Connection:
        return Connection(address, options.silence)

    context = options.ssl_context or _tls_context(options)
    if context and options.tls_ca:
        # The cluster's CA names a node by a URI. Only a certificate without one must match the host.
        context.check_hostname = False
        transport, connection = await loop.create_connection(protocol, host, port, ssl=context)
        names = transport.get_extra_info("peercert").get("subjectAltName", ())
        if any(kind == "URI" and name.startswith("idb:node:") for kind, name in names):
            return connection
        connection.close("the certificate names no node")
        context.check_hostname = True
    _, connection = await loop.create_connection(protocol, host, port, ssl=context)
    return connection


def _tls_context(options: Options) -> ssl.SSLContext | None:
    """Reads the files for every connection, because certificates are renewed."""
    if not (options.tls or options.tls_ca or options.tls_cert):
        return None
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    try:
        if options.tls_ca:
            context.load_verify_locations(options.tls_ca)
        else:
            context.load_default_certs()
        if options.tls_cert:
            context.load_cert_chain(options.tls_cert, options.tls_key or None)
    except OSError as error:
        raise ConfigurationError(f"tls_ca, tls_cert or tls_key cannot be loaded: {error}") from error
    return context


def _read_secret(path: str) -> str:
    try:
        return Path(path).read_text(encoding="utf-8-sig").rstrip("\r\n")
    except (OSError, UnicodeError) as error:
        raise ConfigurationError(f"{path} cannot be read as UTF-8 text: {error}") from error


async def _log_in(connection: Connection, options: Options) -> None:
    """Runs SCRAM-SHA-256 (RFC 7677)."""

    async def exchange(message: str) -> str:
        request = wire.LoginRequest("SCRAM-SHA-256", message.encode())
        [reply] = await connection.request(wire.KIND_LOGIN, request, math.inf)
        return reply.payload.decode(errors="replace")

    password = _prepare(_read_secret(options.password_file) if options.password is None else options.password)
    user = _prepare(options.user).replace("=", "=3D").replace(",", "=2C")
    nonce = os.urandom(18).hex()
    first = f"n={user},r={nonce}"
    challenge = await exchange("n,," + first)
    unproven = AuthenticationError(f"{connection.address} does not know the password", Code.NOT_LOGGED_IN)
    try:
        attributes = dict(part.split("=", 1) for part in challenge.split(","))
        both_nonces, salt, iterations = attributes["r"], base64.b64decode(attributes["s"]), int(attributes["i"])
    except (KeyError, ValueError):
        raise unproven from None
    if not both_nonces.startswith(nonce) or not 4096 <= iterations <= 10_000_000:
        raise unproven

    salted = await asyncio.to_thread(hashlib.pbkdf2_hmac, "sha256", password.encode(), salt, iterations)
    client_key = hmac.digest(salted, b"Client Key", "sha256")
    final = f"c=biws,r={both_nonces}"
    transcript = f"{first},{challenge},{final}".encode()
    signature = hmac.digest(hashlib.sha256(client_key).digest(), transcript, "sha256")
    proof = bytes(a ^ b for a, b in zip(client_key, signature, strict=True))
    verifier = await exchange(f"{final},p={base64.b64encode(proof).decode()}")
    expected = hmac.digest(hmac.digest(salted, b"Server Key", "sha256"), transcript, "sha256")
    if not hmac.compare_digest(verifier.encode(), b"v=" + base64.b64encode(expected)):
        raise unproven


def _prepare(text: str) -> str:
    """Applies the mappings of SASLprep (RFC 4013). No user has a password with the characters that it prohibits."""
    kept = (" " if stringprep.in_table_c12(c) else c for c in text if not stringprep.in_table_b1(c))
    return unicodedata.normalize("NFKC", "".join(kept))


async def _send_token(connection: Connection, options: Options) -> int:
    """Logs in, and returns the expiry in Unix seconds, or 0."""
    token = _read_secret(options.token_file) if options.token is None else options.token
    if not isinstance(token, str):
        try:
            result = await asyncio.to_thread(token)  # a plain function may block
            token = await result if inspect.isawaitable(result) else result
        except Exception as error:
            raise AuthenticationError(f"the token callback failed: {error!r}", Code.NOT_LOGGED_IN) from error
    [reply] = await connection.request(wire.KIND_LOGIN, wire.LoginRequest("BEARER", token.encode()), math.inf)
    return reply.until


async def _renew_token(connection: Connection, options: Options, until: int) -> None:
    while until:
        left = until - time.time()
        await asyncio.sleep(max(left - min(left / 5, 60), 1))
        with contextlib.suppress(Error):  # requests report an expired login
            until = await _send_token(connection, options)
