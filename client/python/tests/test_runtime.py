"""Threads, forks, signals, cancellation and logins."""

import asyncio
import contextlib
import multiprocessing
import re
import signal
import socket
import ssl
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import parse_qsl

import pytest
from conftest import Node

from impossibledb import AsyncClient, Client, RequestId, errors
from impossibledb import _messages_gen as wire
from impossibledb._by_id import PendingWrite, _settle

INCREMENT = {"$inc": {"n": 1}}


def test_threads_share_a_client(db, docs):
    def increment(tx):
        counters = tx.collection(docs.name)
        counters.put("a", {"n": counters.get("a")["n"] + 1})

    docs.put("a", {"n": 0})
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda n: docs.update("a", INCREMENT) if n % 4 else db.transact(increment), range(120)))
    assert docs.get("a")["n"] == 120


@pytest.mark.filterwarnings("ignore:.*multi-threaded:DeprecationWarning")
def test_fork(db, docs):
    def child():
        docs.update("a", INCREMENT)
        db.close()

    docs.put("a", {"n": 0})
    with db.transaction() as tx:  # it ends if a child disturbs the parent's connection
        tx.collection(docs.name).put("b", {})
        children = [multiprocessing.get_context("fork").Process(target=child, daemon=True) for _ in range(3)]
        for process in children:
            process.start()
        for process in children:
            process.join(30)
            assert process.exitcode == 0
    assert [found.data for found in docs.find()] == [{"n": 3}, {}]


def test_keyboard_interrupt(node, docs):
    request_id = RequestId()

    def interrupt_when_sent(*_):
        if request_id.in_doubt:
            signal.setitimer(signal.ITIMER_REAL, 0)
            raise KeyboardInterrupt

    docs.put("a", {"n": 0})
    previous = signal.signal(signal.SIGALRM, interrupt_when_sent)
    with node.paused(), pytest.raises(KeyboardInterrupt):
        signal.setitimer(signal.ITIMER_REAL, 0.02, 0.02)
        docs.update("a", INCREMENT, request_id=request_id)
    signal.signal(signal.SIGALRM, previous)
    assert request_id.in_doubt
    assert docs.update("a", INCREMENT, request_id=request_id).version == 2


@pytest.mark.anyio
async def test_cancelled_and_late_writes_stay_in_doubt(node, name):
    async with AsyncClient(node.url) as db:
        docs, request_id = db.collection(name), RequestId()
        await docs.put("a", {"n": 0})
        with node.paused():
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(docs.update("a", INCREMENT, request_id=request_id), 0.05)
            with pytest.raises(errors.OutcomeUnknownError) as caught:
                await db.collection(name, timeout=0.05).update("a", INCREMENT)
            with pytest.raises(errors.UnavailableError):
                await db.collection(name, timeout=0.05).get("a")
        for id in (request_id, caught.value.request_id):
            assert id.in_doubt
            await docs.update("a", INCREMENT, request_id=id)
            assert not id.in_doubt
        assert (await docs.get("a"))["n"] == 2


@pytest.mark.anyio
async def test_closing_ends_what_waits(node, name):
    db = AsyncClient(node.url)
    docs = db.collection(name)
    await docs.put("a", {"n": 0})
    feed, query = await docs.watch(), await docs.live()
    await anext(query)
    with node.paused():
        waiting = asyncio.gather(docs.update("a", INCREMENT), anext(feed), anext(query), return_exceptions=True)
        await asyncio.wait([waiting], timeout=0.01)
        await db.close()
        failures = [type(result) for result in await waiting]
    assert failures == [errors.OutcomeUnknownError, errors.ConfigurationError, errors.ConfigurationError]


@pytest.mark.anyio
async def test_more_requests_than_a_connection_takes(node, name):
    async with AsyncClient(node.url) as db:
        docs = db.collection(name)
        await docs.put("a", {"n": 0})
        assert all(await asyncio.gather(*(docs.get("a") for _ in range(3000))))


@pytest.mark.filterwarnings("ignore::ResourceWarning")
def test_async_client_outlives_a_loop(node):
    db = AsyncClient(node.url)
    asyncio.run(db.ping())
    asyncio.run(db.ping())
    asyncio.run(db.close())


def test_an_old_request_id_is_renewed(docs):
    docs.put("a", {"n": 0})
    request_id = RequestId()
    request_id._wire.time = 1 << 16
    docs.update_many({}, INCREMENT, request_id=request_id)
    assert (docs.get("a")["n"], request_id._renewals) == (1, 1)


def test_an_applied_request_id_is_not_renewed(docs):
    docs.put("a", {"n": 0})
    by_id, by_filter = RequestId(), RequestId()
    docs.update("a", INCREMENT, request_id=by_id)
    docs.update_many({}, INCREMENT, request_id=by_filter)
    by_filter._wire.time = 1 << 16
    with pytest.raises(errors.OutcomeUnknownError):
        docs.update_many({}, INCREMENT, request_id=by_filter)
    assert docs.get("a")["n"] == 2

    # A new shard group has not expired any request ID yet, so its response is simulated.
    by_id._begin(1)
    outcome = by_id._settle(errors._from_code(wire.Code.OUTCOME_EXPIRED, ""), frozenset())
    assert isinstance(outcome, errors.OutcomeUnknownError)


def test_a_committed_function_is_not_repeated(db, docs):
    def increment(tx):
        tx.collection(docs.name).update("a", INCREMENT)
        tx.commit()
        raise errors.TransactionConflictError("of another transaction", wire.Code.TXN_CONFLICT)

    docs.put("a", {"n": 0})
    with pytest.raises(errors.TransactionConflictError):
        db.transact(increment)
    assert docs.get("a")["n"] == 1


@pytest.mark.anyio
async def test_a_commit_has_the_timeout_of_its_transaction(node, name):
    async with AsyncClient(node.url, timeout=0) as db:
        await db.collection(name).put("a", {})
        tx = db.transaction(timeout=2)
        await tx.collection(name).put("b", {})
        with node.paused(), pytest.raises(errors.OutcomeUnknownError):
            await asyncio.wait_for(tx.commit(), 30)


@pytest.mark.parametrize(
    ("ordered", "in_doubt", "codes", "expected"),
    [
        (False, False, [300, 502, 600, 201, 405], [300, None, None, None, 405]),
        (False, True, [300, 502, 142, 201, 601], [300, None, 600, 600, 600]),
        (True, False, [502, 305], [None, None]),
        (True, True, [300, 305], [300, 305]),
        (True, True, [405, 305], [600, 600]),
    ],
)
def test_items_are_retried_or_reported(ordered, in_doubt, codes, expected):
    writes = [PendingWrite(wire.WriteItem()) for _ in codes]
    for write in writes:
        write.id.in_doubt = in_doubt
        write.id._begin(1)
    _settle(writes, [errors._from_code(code, "") for code in codes], ordered, may_rebind=True)
    assert [write.outcome and write.outcome.code for write in writes] == expected


def test_wrong_addresses(node):
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{unused.getsockname()[1]}"
        with Client(f"{address}?connect_timeout=100ms") as db, pytest.raises(errors.UnavailableError, match=address):
            db.ping()
        with Client(f"{node.url},{address}") as db:
            db.ping()
    with Client(node.url + "?cluster=other") as db, pytest.raises(errors.ConfigurationError):
        db.ping()


def test_logins(tmp_path):
    with contextlib.closing(Node(tmp_path, "--secure")) as node:
        address, query = re.fullmatch(r"idb://.*@(.*)/\?(.*)", node.url).groups()
        ca = dict(parse_qsl(query))["tls_ca"]
        password = tmp_path / "ada.txt"
        password.write_text("pa\u00adss\u00a0wörd \u2168, long enough")
        node.cli("user", "create", "ada", "--role=reader", f"--password-file={password}")
        context = ssl.create_default_context(cadata=Path(ca).read_text())
        with Client(address, user="ada", password=password.read_text(), ssl_context=context) as db:
            assert db.list_collections() == []

        keys = [node.cli("key", "create", name, "--role=reader", f"--expires={name}") for name in ("1h", "3s")]
        renewed = threading.Event()

        async def token():
            if len(keys) == 1:
                renewed.set()
            return keys.pop()

        with Client(f"{address}?tls_ca={ca}", token=token) as db:
            db.ping()
            assert renewed.wait(30)
            assert db.list_collections() == []


@pytest.mark.anyio
async def test_a_write_is_not_retried_as_another_user(node, name):
    async with AsyncClient(node.url) as db:
        await db.collection(name).put("a", {})
        with node.paused():
            result, _ = await asyncio.gather(db.collection(name).delete_many({}), db.logout(), return_exceptions=True)
        assert "user changed" in str(result)
