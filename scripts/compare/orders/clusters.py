"""Clusters of idb and MongoDB with one or three nodes, on the loopback interface. Linux only."""

import ctypes
import os
import shutil
import socket
import subprocess
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import replace
from http.client import HTTPConnection
from pathlib import Path

from pymongo import MongoClient
from pymongo.errors import PyMongoError

from .data import Document
from .settings import ComparisonError, Settings

HOST = "127.0.0.1"
START_SECONDS = 90


class Cluster(ABC):
    """The servers of one system and a client. Closing the stack ends them and deletes their data."""

    name: str
    url: str  # with options, so that more can follow
    client: MongoClient[Document]

    def __init__(self, settings: Settings, stack: ExitStack) -> None:
        self._settings = settings
        self._stack = stack
        self.nodes = range(1, settings.nodes + 1)
        self._servers: list[subprocess.Popen[bytes]] = []
        self.directory = settings.workdir / "run" / f"orders-{self.name.lower()}"

    @abstractmethod
    def start(self) -> None:
        """Starts the servers from empty directories and waits until they accept writes."""

    @abstractmethod
    def endpoints(self) -> list[str]:
        """Returns the addresses that serve reads of the newest data."""

    def cpu_seconds(self) -> float:
        """Returns the CPU time that all servers have used. Unlike /proc, it resolves short steps."""
        self._check_running()
        return sum(time.clock_gettime(cpu_clock(server.pid)) for server in self._servers)

    def resident_mib(self) -> list[int]:
        self._check_running()
        pages = [int(Path(f"/proc/{s.pid}/statm").read_text().split()[1]) for s in self._servers]
        return [n * os.sysconf("SC_PAGE_SIZE") >> 20 for n in pages]

    def _launch(self, ports: list[int], command: Callable[[int, Path], list[str]]) -> None:
        for port in ports:
            with socket.socket() as probe:
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                try:
                    probe.bind((HOST, port))
                except OSError as error:
                    raise ComparisonError(f"port {port} is in use") from error
        shutil.rmtree(self.directory, ignore_errors=True)
        for node in self.nodes:
            data = self.directory / f"data{node}"
            data.mkdir(parents=True)
            self._stack.callback(shutil.rmtree, data)
            with (self.directory / f"{node}.log").open("wb") as log:
                server = subprocess.Popen(command(node, data), stdin=subprocess.DEVNULL, stdout=log, stderr=log)
            self._stack.callback(server.wait)
            self._stack.callback(server.kill)
            self._servers.append(server)

    def _connect(self, addresses: list[str], options: str = "", w: str = "majority") -> MongoClient[Document]:
        self.url = f"mongodb://{','.join(addresses)}/?w={w}{options}"
        return self._stack.enter_context(MongoClient(self.url))

    def _addresses(self, base_port: int) -> list[str]:
        return [f"{HOST}:{base_port + node}" for node in self.nodes]

    def _retry(self, attempt: Callable[[], object]) -> None:
        """Repeats a step of the startup until it succeeds."""
        deadline = time.monotonic() + START_SECONDS
        while True:
            self._check_running()
            try:
                attempt()
                return
            except (ComparisonError, PyMongoError) as error:
                if time.monotonic() > deadline:
                    raise ComparisonError(f"{self.name} did not start: {error}") from error
            time.sleep(0.2)

    def _check_running(self) -> None:
        for node, server in enumerate(self._servers, 1):
            if server.poll() is not None:
                raise ComparisonError(f"a server of {self.name} has exited: see {self.directory}/{node}.log")


class MongoDB(Cluster):
    """A replica set of three members, or a standalone server that syncs its journal for every write."""

    name = "MongoDB"
    PORT = 25600  # plus the node's number

    def start(self) -> None:
        self._launch([self.PORT + node for node in self.nodes], self._command)
        addresses = self._addresses(self.PORT)
        if len(addresses) == 1:
            # With w=majority, a standalone server responds before it has synced its journal.
            self.client = self._connect(addresses, "&journal=true", w="1")
            self._retry(lambda: self.client.admin.command("ping"))
            return
        first = self._connect(addresses[:1], "&directConnection=true&serverSelectionTimeoutMS=1000")
        members = [{"_id": i, "host": address} for i, address in enumerate(addresses)]
        self._retry(lambda: first.admin.command("replSetInitiate", {"_id": "orders", "members": members}))
        first.close()
        self.client = self._connect(addresses, "&replicaSet=orders")
        self._retry(self._check_members)

    def endpoints(self) -> list[str]:
        return [self.client.admin.command("hello").get("primary", self._addresses(self.PORT)[0])]

    def _command(self, node: int, data: Path) -> list[str]:
        return [
            self._settings.mongod,
            f"--dbpath={data}",
            f"--bind_ip={HOST}",
            f"--port={self.PORT + node}",
            "--nounixsocket",
            *(["--replSet=orders"] if len(self.nodes) > 1 else []),
            f"--wiredTigerCacheSizeGB={self._settings.cache_mib / 1024}",
        ]

    def _check_members(self) -> None:
        states = sorted(m["stateStr"] for m in self.client.admin.command("replSetGetStatus")["members"])
        if states != ["PRIMARY", "SECONDARY", "SECONDARY"]:
            raise ComparisonError(f"the members are {states}")


class Idb(Cluster):
    """A cluster whose nodes the driver sees as mongos routers."""

    name = "idb"
    CLIENT_PORT, PEER_PORT, HTTP_PORT, MONGO_PORT = PORTS = (25610, 25620, 25630, 25640)  # plus the node's number

    def start(self) -> None:
        self._launch([port + node for port in self.PORTS for node in self.nodes], self._command)
        nodes = self.client_addresses()
        self._retry(lambda: self._cli("cluster", "init", "--nodes", nodes, *self._settings.init_args))
        self.client = self._connect(self.endpoints())
        self._retry(lambda: self.client.admin.command("ping"))

    def endpoints(self) -> list[str]:
        return self._addresses(self.MONGO_PORT)

    def client_addresses(self) -> str:
        return ",".join(self._addresses(self.CLIENT_PORT))

    def save_cpu_profile(self, node: int, path: Path) -> None:
        """Profiles a node for PROFILE_SECONDS."""
        seconds = self._settings.profile_seconds
        connection = HTTPConnection(HOST, self.HTTP_PORT + node, timeout=seconds + 60)
        try:
            connection.request("GET", f"/debug/pprof/profile?seconds={seconds}")
            response = connection.getresponse()
            if response.status != 200:
                raise ComparisonError(f"the profile of node {node} failed: {response.read().decode()}")
            path.write_bytes(response.read())
        finally:
            connection.close()

    def _command(self, node: int, data: Path) -> list[str]:
        half = f"{self._settings.cache_mib // 2}MiB"
        return [
            self._settings.idb,
            "node",
            f"--id=n{node}",
            f"--data={data}",
            f"--client-addr={HOST}:{self.CLIENT_PORT + node}",
            f"--peer-addr={HOST}:{self.PEER_PORT + node}",
            f"--http-addr={HOST}:{self.HTTP_PORT + node}",
            f"--mongo-addr={HOST}:{self.MONGO_PORT + node}",
            f"--state-cache={half}",
            f"--read-cache={half}",
            *self._settings.node_args,
        ]

    def _cli(self, *arguments: str) -> None:
        done = subprocess.run([self._settings.idb, *arguments], capture_output=True, text=True, check=False)
        if done.returncode != 0:
            raise ComparisonError(done.stderr.strip())


class Release(Idb):
    """A cluster of an earlier build of idb."""

    name = "release"
    CLIENT_PORT, PEER_PORT, HTTP_PORT, MONGO_PORT = PORTS = (25650, 25660, 25670, 25680)

    def __init__(self, settings: Settings, stack: ExitStack) -> None:
        super().__init__(replace(settings, idb=settings.release), stack)


def cpu_clock(pid: int) -> int:
    clock = ctypes.c_int()
    if code := ctypes.CDLL(None).clock_getcpuclockid(pid, ctypes.byref(clock)):
        raise OSError(code, os.strerror(code))
    return clock.value
