"""The client."""

from __future__ import annotations

import copy
import ssl
from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, Any, overload

from . import _messages_gen as wire
from ._cluster import Handle
from ._collection import AsyncCollection
from ._documents import Fields, T
from ._encryption import AsyncFieldEncryption, MasterKey
from ._feed import AsyncFeed, open_feed
from ._options import TokenSource, check_timeout, parse_url
from ._queries import Moment, timestamp_of
from ._retry import RequestId
from ._streams import AsyncStreams
from ._transaction import AsyncTransaction
from ._values import Raw, pack
from .errors import AuthenticationError, ConfigurationError

if TYPE_CHECKING:
    from typing_extensions import Self


class AsyncClient:
    """A client of one cluster. Create one and share it. It connects at its first request."""

    def __init__(
        self,
        url: str = "idb://127.0.0.1:7400",
        *,
        user: str | None = None,
        password: str | None = None,
        token: str | TokenSource | None = None,
        ssl_context: ssl.SSLContext | None = None,
        timeout: float | None = None,
    ) -> None:
        """The arguments take precedence over the URL's options.

        `token` is an API key, an OIDC token, or a function that returns one and is called again before it expires.
        `timeout` is for each operation with its retries, in seconds; 0 means none.
        """
        options = parse_url(url)
        options.user = user or options.user
        options.password = options.password if password is None else password
        options.token = options.token if token is None else token
        options.ssl_context = ssl_context
        options.timeout = options.timeout if timeout is None else timeout
        options.check()
        self._handle = Handle(options)
        self._timeout = options.timeout

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Closes the connections. Pending operations fail, and pending writes with OutcomeUnknownError."""
        await self._handle.close()

    async def login(
        self, *, user: str | None = None, password: str | None = None, token: str | TokenSource | None = None
    ) -> None:
        """Changes the user. Pending requests fail, and live queries continue with the new user's results.

        If the credentials are rejected, the client is logged out.
        """
        options = self._handle.options
        try:
            options = options.with_login(user, password, token)
            await self._handle.change_user(options)
            await self.ping()
        except (AuthenticationError, ConfigurationError):
            if self._handle.options is options:  # otherwise a later login has replaced this one
                await self.logout()
            raise

    async def logout(self) -> None:
        """Discards the password or token. A client certificate still applies."""
        await self._handle.change_user(self._handle.options.anonymous())

    def as_user(
        self, *, user: str | None = None, password: str | None = None, token: str | TokenSource | None = None
    ) -> AsyncClient:
        """Returns another client with the same options, such as for the user of an HTTP request. Close it after use."""
        client = copy.copy(self)
        client._handle = Handle(self._handle.options.with_login(user, password, token))
        return client

    async def ping(self) -> None:
        """Connects and logs in if necessary, and checks that a node responds."""
        await self._handle.read(wire.KIND_PING, wire.Empty(), self._timeout)

    @overload
    def collection(self, name: str, *, timeout: float | None = None) -> AsyncCollection[dict[str, Any]]: ...
    @overload
    def collection(self, name: str, model: type[T], *, timeout: float | None = None) -> AsyncCollection[T]: ...
    def collection(self, name: str, model: type[Any] = dict, *, timeout: float | None = None) -> AsyncCollection[Any]:
        """Returns a collection of dictionaries, or of a TypedDict, dataclass or pydantic model, without a request."""
        return AsyncCollection(self._handle, name, model, self._timeout_or(timeout))

    def streams(self, name: str, *, timeout: float | None = None) -> AsyncStreams:
        """Returns a collection of event streams. It makes no request."""
        return AsyncStreams(self._handle, name, self._timeout_or(timeout))

    def field_encryption(
        self, master_keys: Sequence[MasterKey], *, vault: str = "keyvault", cache_ttl: float = 60
    ) -> AsyncFieldEncryption:
        """Returns an encrypter of fields. Share it, because it caches keys. It makes no request.

        All master keys unwrap data keys, and the first one also wraps them. A data key is used for `cache_ttl`
        seconds without reading it again, also after another client has deleted it.
        """
        return AsyncFieldEncryption(self._handle, vault, master_keys, cache_ttl, self._timeout)

    def transaction(
        self, *, read_only: bool = False, at: Moment | None = None, timeout: float | None = None
    ) -> AsyncTransaction:
        """Returns a transaction that is not retried. It lasts at most five minutes."""
        begin = wire.SessionBeginRequest(read_only, timestamp_of(at))
        return AsyncTransaction(self._handle, begin, self._timeout_or(timeout))

    async def transact(
        self,
        function: Callable[[AsyncTransaction], Awaitable[T]],
        *,
        read_only: bool = False,
        at: Moment | None = None,
        timeout: float | None = None,
    ) -> T:
        """Runs a function in a transaction, commits, and returns its result.

        After a conflict or the loss of a node the function runs again, so it must have no other effects.
        """
        async with self.transaction(read_only=read_only, at=at, timeout=timeout) as transaction:
            while True:
                try:
                    result = await function(transaction)
                    await transaction.__aexit__(None)
                    return result
                except Exception as error:
                    if not await transaction._restart(error):
                        raise

    async def call(
        self, name: str, input: object = None, *, request_id: RequestId | None = None, timeout: float | None = None
    ) -> Any:
        """Runs the stored procedure `PLUGIN.PROCEDURE` as one transaction on the server, and returns its result.

        A retry is applied once, and so is a repeated call with the same `request_id`.
        """
        return await self._handle.call(wire.CallRequest(name, Raw(pack(input))), request_id, self._timeout_or(timeout))

    async def watch(
        self,
        filter: Fields | None = None,
        *,
        resume_after: bytes | None = None,
        since: Moment | None = None,
        include_before: bool = False,
    ) -> AsyncFeed[dict[str, Any]]:
        """Starts a feed of all collections, by default from now on."""
        return await open_feed(self._handle, "", dict, self._timeout, filter, resume_after, since, include_before)

    async def create_collection(
        self, name: str, *, separator: str = "", retention: int = 0, unique: Sequence[Sequence[str]] = ()
    ) -> None:
        """Creates a collection, unless it exists with the same options.

        IDs that are equal up to `separator` share a partition. Old versions are kept for `retention` seconds,
        by default as long as the cluster says. Each entry of `unique` is a path, or a list of paths.
        """
        constraints = [wire.Unique([paths] if isinstance(paths, str) else list(paths)) for paths in unique]
        options = wire.CollectionOptions(separator, retention, unique=constraints)
        await self._handle.alter(wire.AlterRequest(name, wire.ALTER_CREATE, options=options), self._timeout)

    async def drop_collection(self, name: str) -> None:
        """Deletes a collection with its documents and their history."""
        await self._handle.alter(wire.AlterRequest(name, wire.ALTER_DROP), self._timeout)

    async def rename_collection(self, name: str, new_name: str) -> None:
        await self._handle.alter(wire.AlterRequest(name, wire.ALTER_RENAME, to=new_name), self._timeout)

    async def list_collections(self) -> list[str]:
        """Returns the sorted names of the collections and views."""
        [reply] = await self._handle.read(wire.KIND_DESCRIBE, wire.DescribeRequest(), self._timeout)
        return [descriptor.collection.name for descriptor in reply.descriptors]

    def _timeout_or(self, timeout: float | None) -> float:
        return self._timeout if timeout is None else check_timeout(timeout)
