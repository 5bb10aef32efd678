"""The nodes of a cluster: connections, the topology, and the loop that retries a request."""

from __future__ import annotations

import asyncio
import contextlib
import math
import os
import random
from collections import Counter
from collections.abc import Coroutine, Set
from typing import TYPE_CHECKING, Any

from . import _messages_gen as wire
from ._connection import Connection
from ._dial import dial
from ._ids import Key, partition
from ._messages_gen import Code, Kind, Reply, Request
from ._options import Options
from ._retry import DECISIVE, INVALID, RequestId, Retry, is_transient
from .errors import AuthenticationError, ConfigurationError, Error, UnavailableError

if TYPE_CHECKING:
    from ._live import LiveSet

# The least number of seconds between two dials of an address, and between two requests for the topology.
_DIAL_INTERVAL = 0.25
_REFRESH_INTERVAL = 0.5
# A topology of this age is refreshed even if no request has failed.
_TOPOLOGY_AGE = 60
# The time for the first attempt of a read or write by ID. A node that is cut off from its peers still answers pings.
_FIRST_ATTEMPT = 4
# An attempt also has the time to upload its documents at this rate, in bytes per second.
_SLOW_UPLOAD = 10_000

# The state that a forked child has inherited. Finalizing it would act on the parent's sockets.
_inherited: list[object] = []


class Cluster:
    """The state of a client in one event loop.

    The first attempt of a request by ID goes to the leader. Later attempts go to any node, which forwards them.
    """

    def __init__(self, options: Options) -> None:
        self.options = options
        self.loop = asyncio.get_running_loop()
        self.collections: dict[str, wire.CollectionInfo] = {}
        self.epoch = 0
        self.latest = 0  # the newest timestamp in a response
        self.live: LiveSet | None = None
        self._cluster_id = options.cluster
        self._dev_port = 0
        self._replaced = False  # by a cluster of another user
        self._owners: list[int] = []  # groups, by partition
        self._leaders: dict[int, str] = {}  # node IDs, by group
        self._main_node = ""  # leads most groups
        self._near: list[str] = []  # the nodes of the client's region
        self._addresses: dict[str, str] = {}  # by node ID
        self._connections: dict[str, Connection] = {}  # by node ID
        self._dialing: set[str] = set()
        self._failures: dict[str, tuple[float, Error]] = {}  # of the last dial, by address
        self._changed = asyncio.Event()
        self._refreshed_at = -math.inf
        self._clock_offset = -math.inf  # the servers' time minus the loop's, in seconds
        self._tasks: set[asyncio.Task[None]] = set()
        self._closed = False

    async def close(self) -> None:
        self._closed = True
        for connection in list(self._connections.values()):
            connection.close("the client was closed")
        for task in self._tasks:
            task.cancel()
        self._changed.set()
        await asyncio.gather(*self._tasks, asyncio.sleep(0), return_exceptions=True)  # sockets close in the next turn

    def successor(self, options: Options) -> Cluster:
        """Returns the state for another user, and moves the live queries there. The caller closes this one."""
        cluster = Cluster(options)
        cluster.latest = self.latest
        cluster._cluster_id, cluster._dev_port = self._cluster_id, self._dev_port
        self._replaced = True
        if self.live:
            self.live.move_to(cluster)
        return cluster

    def spawn(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Starts a task that ends with the client."""
        task = self.loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def now(self) -> int:
        """Estimates the servers' clock. It needs an earlier connection."""
        return int((self.loop.time() + self._clock_offset) * 1000) << 16

    def request_id(self) -> wire.RequestID:
        return wire.RequestID(self.now(), os.urandom(16))

    def observe(self, timestamp: int) -> None:
        self.latest = max(self.latest, timestamp)
        self._clock_offset = max(self._clock_offset, (timestamp >> 16) / 1000 - self.loop.time())

    async def request(
        self,
        kind: Kind[Request, Reply],
        message: Request,
        retry: Retry,
        write: RequestId | None = None,
        decisive: Set[int] = DECISIVE,
        prefer: Connection | None = None,
    ) -> list[Reply]:
        """Sends a request to any node until it has a final response. A write's message contains `write`."""
        try:
            while True:
                connection = prefer if prefer and not retry.attempts else await self.connection(retry)
                if write:
                    write._begin(self.now())
                try:
                    pages = await connection.request(kind, message, retry.deadline)
                except Error as error:
                    if write._settle(error, decisive) if write else not is_transient(error):
                        raise
                    await self.recover(retry, connection, error)
                else:
                    if write:
                        write._succeed()
                    return pages
        except Error as error:
            if write and write.in_doubt:
                raise write._report(error) from error
            raise

    async def route(self, collection: str, key: Key | None, retry: Retry) -> tuple[Connection, int | None]:
        """Returns the connection for a request by ID, and the shard group if its node should be the leader."""
        if key is not None and not retry.attempts:
            info = self.collections.get(collection)
            if info and self._owners:
                name, separator = info.hash_name or info.name, info.options.separator
                group = self._owners[partition(name, separator, key, len(self._owners))]
                if connection := self._connections.get(self._leaders.get(group, "")):
                    return connection, group
            self.refresh()
        return await self.connection(retry), None

    def attempt_deadline(self, retry: Retry, size: int = 0) -> float:
        return min(retry.deadline, self.loop.time() + _FIRST_ATTEMPT * (1 + retry.attempts) + size / _SLOW_UPLOAD)

    async def recover(self, retry: Retry, connection: Connection, error: Error, group: int | None = None) -> None:
        """Learns from a transient failure, and waits for the next attempt. Raises if there is none."""
        if error._response:
            self.observe(error._response.now)
            if group is not None and error.code == Code.NOT_LEADER:
                self._leaders[group] = error._response.leader
        retry.failed = connection
        self.refresh()
        await retry.pause(error)

    async def connection(self, retry: Retry) -> Connection:
        """Returns a connection to any node, and waits for one if necessary."""
        started = self.loop.time()
        while not self._connections:
            if self._replaced:
                raise AuthenticationError("the client's user changed during the request", Code.NOT_LOGGED_IN)
            if self._closed:
                raise ConfigurationError("the client is closed")
            self._dial_missing()
            failures = [error for when, error in self._failures.values() if when >= started - _DIAL_INTERVAL]
            rejections = [error for error in failures if not is_transient(error)]
            if rejections and not self._dialing:
                raise type(rejections[0])(str(rejections[0]), rejections[0].code) from rejections[0]
            # A client that has never reached a node gives up sooner, because its address may be wrong.
            deadline = (
                retry.deadline if self._addresses else min(retry.deadline, started + self.options.connect_timeout)
            )
            if self.loop.time() >= deadline:
                causes = "; ".join(map(str, failures)) or "no response"
                raise UnavailableError(f"no node is reachable: {causes}", Code.UNAVAILABLE)
            self._changed.clear()
            with contextlib.suppress(asyncio.TimeoutError):
                await asyncio.wait_for(self._changed.wait(), min(_DIAL_INTERVAL, deadline - self.loop.time()))
        if self.loop.time() > self._refreshed_at + _TOPOLOGY_AGE:
            self.refresh()
        others = [connection for connection in self._connections.values() if connection is not retry.failed]
        if near := [connection for connection in others if connection.hello.node_id in self._near]:
            return random.choice(near)
        if not retry.failed and self._main_node in self._connections:
            return self._connections[self._main_node]
        return random.choice(others or list(self._connections.values()))

    def refresh(self) -> None:
        """Fetches the topology and dials missing nodes in the background."""
        if self.loop.time() >= self._refreshed_at + _REFRESH_INTERVAL and self._connections:
            self._refreshed_at = self.loop.time()
            self.spawn(self._refresh(random.choice(list(self._connections.values()))))

    async def _refresh(self, connection: Connection) -> None:
        with contextlib.suppress(Error):  # the next failure of a request refreshes again
            await self._fetch_topology(connection)
        self._dial_missing()

    async def _fetch_topology(self, connection: Connection) -> None:
        deadline = self.loop.time() + self.options.connect_timeout
        [topology] = await connection.request(wire.KIND_TOPOLOGY, wire.TopologyRequest(), deadline)
        if topology.epoch < self.epoch:
            return
        self._cluster_id, self.epoch, self._owners = topology.cluster_id, topology.epoch, topology.owners
        self._addresses = {node.id: node.client_addr for node in topology.nodes}
        self._near = [node.id for node in topology.nodes if node.region and node.region == self.options.region]
        self._leaders = {group.id: group.leader or self._leaders.get(group.id, "") for group in topology.groups}
        counts = Counter(self._leaders.values())
        self._main_node = next((node for node, count in counts.items() if 2 * count > len(self._leaders)), "")
        self.collections = {info.name: info for info in topology.collections if not info.dropping}

    def _dial_missing(self) -> None:
        addresses = {address for node, address in self._addresses.items() if node not in self._connections}
        if not self._connections:
            addresses.update(self.options.addresses)
        for address in addresses - self._dialing:
            failure = self._failures.get(address)
            if not self._closed and (not failure or self.loop.time() >= failure[0] + _DIAL_INTERVAL):
                self._dialing.add(address)
                self.spawn(self._dial(address))

    async def _dial(self, address: str) -> None:
        try:
            await self._adopt(await dial(address, self.options, self._cluster_id, self._dev_port))
            self._failures.pop(address, None)
        except Error as error:
            self._failures[address] = self.loop.time(), error
        finally:
            self._dialing.discard(address)
            self._changed.set()

    async def _adopt(self, connection: Connection) -> None:
        hello = connection.hello
        node, first = hello.node_id, not self._addresses
        if not self._cluster_id:
            self._dev_port = hello.dev_port
        elif self._dev_port and hello.dev_port == self._dev_port and hello.cluster_id != self._cluster_id:
            self.epoch, first = 0, True  # idb dev was restarted
        try:
            if first:
                await self._fetch_topology(connection)
        except BaseException:
            connection.close("it has no topology")
            raise
        if node in self._connections or self._closed or connection.hello.cluster_id != self._cluster_id:
            connection.close("it is not needed")
        if connection.closed:
            raise UnavailableError(f"{connection.address}: the connection was closed", Code.UNAVAILABLE)
        self.observe(connection.hello.now)
        self._connections[node] = connection
        connection.on_close.append(lambda: self._connections.pop(node))
        if first:
            self._refreshed_at = self.loop.time()
            self._dial_missing()


class Handle:
    """Finds a client's Cluster. It starts a new one in a forked child, or after the event loop has ended."""

    def __init__(self, options: Options) -> None:
        self.options = options
        self._cluster: Cluster | None = None
        self._pid = 0
        self._closed = False

    def get(self) -> Cluster:
        if self._closed:
            raise ConfigurationError("the client is closed")
        cluster = self._cluster
        if cluster and cluster.loop is asyncio.get_running_loop():
            return cluster
        if cluster and self._pid != os.getpid():
            _inherited.append(cluster)
        elif cluster and cluster.loop.is_running():
            raise ConfigurationError("the client is in use by another event loop (create one for each loop)")
        self._cluster, self._pid = Cluster(self.options), os.getpid()
        return self._cluster

    async def close(self) -> None:
        if not self._closed:
            cluster, self._closed = self.get(), True
            await cluster.close()

    async def change_user(self, options: Options) -> None:
        """Pending requests end with the old Cluster, so that none is retried as the new user."""
        old = self.get()
        self.options = options
        self._cluster = old.successor(options)
        await old.close()

    async def read(self, kind: Kind[Request, Reply], message: Request, timeout: float) -> list[Reply]:
        return await self.get().request(kind, message, Retry(timeout))

    async def write_once(
        self, request: wire.SessionWriteRequest, write: RequestId | None, timeout: float
    ) -> wire.SessionWriteReply:
        """Commits a write by filter or an append."""
        cluster, write = self.get(), write or RequestId()
        request.request_id = write._wire
        # Most rejections are not recorded, so an earlier attempt may still commit after one.
        decisive = INVALID | {Code.VERSION_CONFLICT}
        [reply] = await cluster.request(wire.KIND_SESSION_WRITE, request, Retry(timeout), write, decisive)
        cluster.observe(reply.time)
        return reply

    async def call(self, request: wire.CallRequest, write: RequestId | None, timeout: float) -> object:
        """Runs a stored procedure. The server records its rejections under the request ID."""
        cluster, write = self.get(), write or RequestId()
        request.request_id = write._wire
        [reply] = await cluster.request(wire.KIND_CALL, request, Retry(timeout), write, DECISIVE)
        cluster.observe(reply.time)
        return reply.result

    async def alter(self, request: wire.AlterRequest, timeout: float) -> wire.Descriptor:
        """Changes the catalog, whose log also decides that a collection does not exist."""
        write = RequestId()
        request.request_id = write._wire
        decisive = DECISIVE | {Code.COLLECTION_NOT_FOUND}
        [descriptor] = await self.get().request(wire.KIND_ALTER, request, Retry(timeout), write, decisive)
        return descriptor
