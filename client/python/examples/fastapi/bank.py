"""Accounts and transfers: typed documents, a transaction, history, and a live query as Server-Sent Events."""

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Annotated

from fastapi import Depends, FastAPI, HTTPException, Request
from fastapi.responses import JSONResponse, StreamingResponse
from pydantic import BaseModel, Field, TypeAdapter

from impossibledb import AsyncClient, AsyncCollection, AsyncTransaction, errors


class Account(BaseModel):
    owner: str
    cents: int = Field(ge=0)


class Transfer(BaseModel):
    source: str
    target: str
    cents: int = Field(gt=0)


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    async with AsyncClient(os.environ.get("IDB_URL", "idb://127.0.0.1:7400")) as app.state.db:
        await app.state.db.collection("accounts").create_index({"cents": -1})
        yield


app = FastAPI(title="Bank", lifespan=lifespan)


async def get_db(request: Request) -> AsyncClient:
    db: AsyncClient = request.app.state.db
    return db


Database = Annotated[AsyncClient, Depends(get_db)]


async def get_accounts(db: Database) -> AsyncCollection[Account]:
    return db.collection("accounts", Account)


Accounts = Annotated[AsyncCollection[Account], Depends(get_accounts)]


@app.exception_handler(errors.Error)
async def database_error(request: Request, error: errors.Error) -> JSONResponse:
    # After 504 the request may have taken effect. Every route here can be repeated safely.
    status = 504 if error.outcome_unknown else {1: 400, 2: 404, 3: 409, 4: 413, 5: 503}.get(error.code // 100, 500)
    return JSONResponse({"detail": str(error), "code": error.code}, status)


@app.put("/accounts/{id}", status_code=201)
async def open_account(id: str, account: Account, accounts: Accounts) -> Account:
    await accounts.insert(account, id=id)
    return account


@app.get("/accounts/{id}")
async def read_account(id: str, accounts: Accounts) -> Account:
    found = await accounts.get(id)
    if found is None:
        raise HTTPException(404, f"no account {id}")
    return found.data


@app.get("/accounts/{id}/history")
async def read_history(id: str, accounts: Accounts) -> list[Account]:
    return [version.data async for version in accounts.history(id) if version.data]


@app.put("/transfers/{id}")
async def transfer(id: str, order: Transfer, db: Database) -> Transfer:
    """The caller chooses the transfer's ID, so a repeated request moves no money."""

    async def move(tx: AsyncTransaction) -> None:
        accounts, transfers = tx.collection("accounts", Account), tx.collection("transfers", Transfer)
        if earlier := await transfers.get(id):
            if earlier.data != order:
                raise HTTPException(409, f"another transfer has the ID {id}")
            return
        source = await accounts.get(order.source, for_update=True)
        if source is None or source.data.cents < order.cents:
            raise HTTPException(409, f"account {order.source} has too little money")
        await accounts.update(order.source, {"$inc": {"cents": -order.cents}})
        await accounts.update(order.target, {"$inc": {"cents": order.cents}})
        await transfers.insert(order, id=id)

    await db.transact(move)
    return order


@app.get("/richest")
async def richest(accounts: Accounts) -> StreamingResponse:
    """Sends the ten largest accounts, and again whenever they change."""
    adapter = TypeAdapter(list[Account])

    async def events() -> AsyncIterator[bytes]:
        async with await accounts.live(sort={"cents": -1}, limit=10) as query:
            async for snapshot in query:
                yield b"data: " + adapter.dump_json([found.data for found in snapshot.documents]) + b"\n\n"

    return StreamingResponse(events(), media_type="text/event-stream")
