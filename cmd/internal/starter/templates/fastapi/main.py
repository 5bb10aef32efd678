"""Shared lists. Each request runs as its user, so the policies in db decide what it can read and write."""

import json
import os
from collections.abc import AsyncIterator
from contextlib import suppress
from pathlib import Path
from typing import Annotated, Any
from uuid import uuid4

from fastapi import Body, Cookie, Depends, FastAPI, HTTPException, Request
from fastapi.responses import JSONResponse, StreamingResponse
from fastapi.staticfiles import StaticFiles
from impossibledb import AsyncClient, AsyncLiveQuery, errors

from db.items_gen import Item
from db.lists_gen import List

STATUS = {
    errors.InvalidRequestError: 400,
    errors.AuthenticationError: 401,
    errors.PermissionDeniedError: 403,
    errors.NotFoundError: 404,
    errors.ConflictError: 409,
}

app = FastAPI(title="Shared lists")
anonymous = AsyncClient(os.environ.get("DATABASE_URL", "idb://127.0.0.1:7400"))


async def connect(token: Annotated[str, Cookie(alias="lists-token")] = "") -> AsyncIterator[AsyncClient]:
    if not token:
        raise HTTPException(401, "log in first")
    async with anonymous.as_user(token=token) as db:
        yield db


Database = Annotated[AsyncClient, Depends(connect)]
Text = Annotated[str, Body(embed=True)]


@app.exception_handler(errors.Error)
async def report(request: Request, error: errors.Error) -> JSONResponse:
    status = next((status for kind, status in STATUS.items() if isinstance(error, kind)), 503)
    return JSONResponse({"detail": str(error)}, status)


def stream(query: AsyncLiveQuery[Any]) -> StreamingResponse:
    """Sends each result of a live query as a server-sent event."""

    async def events() -> AsyncIterator[str]:
        # When the token expires, the browser reconnects and gets status 401.
        with suppress(errors.AuthenticationError):
            async with query:
                async for result in query:
                    documents = [{"_id": document.id, **document} for document in result.documents]
                    yield f"data: {json.dumps(documents)}\n\n"

    return StreamingResponse(events(), media_type="text/event-stream", headers={"Cache-Control": "no-store"})


@app.get("/api/config")
async def config() -> dict[str, str]:
    return {"loginUrl": os.environ.get("LOGIN_URL", "http://127.0.0.1:7404")}


@app.get("/api/lists")
async def watch_lists(db: Database) -> StreamingResponse:
    return stream(await db.collection("lists").live(sort={"name": 1}))


@app.post("/api/lists")
async def create_list(db: Database, name: Text, owner: Text) -> str:
    """Returns the new ID. The policy rejects an owner other than the user."""
    id = str(uuid4())
    await db.collection("lists", List).insert({"_id": id, "name": name, "owner": owner, "members": [owner]})
    return id


@app.put("/api/lists/{id}/members")
async def add_member(db: Database, id: str, name: Text) -> None:
    await db.collection("lists").update(id, {"$addToSet": {"members": name}})


@app.delete("/api/lists/{id}/members")
async def remove_member(db: Database, id: str, name: str) -> None:
    await db.collection("lists").update(id, {"$pull": {"members": name}})


@app.get("/api/lists/{id}/items")
async def watch_items(db: Database, id: str) -> StreamingResponse:
    return stream(await db.collection("items").live({"list": id}, sort={"_createdAt": 1}))


@app.get("/api/lists/{id}/search")
async def search_items(db: Database, id: str, query: str) -> list[str]:
    """Returns the IDs of the items with a word that begins like the query. It forgives one typo."""
    fuzzy = {"maxEdits": 1, "prefixLength": 2}
    search = {"autocomplete": {"path": "title", "query": query, "fuzzy": fuzzy, "tokenOrder": "sequential"}}
    found = db.collection("items").aggregate([{"$search": search}, {"$match": {"list": id}}])
    return [item["_id"] async for item in found]


@app.post("/api/items")
async def add_item(db: Database, list: Text, title: Text, by: Text) -> None:
    await db.collection("items", Item).insert({"list": list, "title": title, "done": False, "by": by})


@app.patch("/api/items/{id}")
async def check_item(db: Database, id: str, done: Annotated[bool, Body(embed=True)]) -> None:
    await db.collection("items").update(id, {"$set": {"done": done}})


@app.delete("/api/items/{id}")
async def delete_item(db: Database, id: str) -> None:
    await db.collection("items").delete(id)


app.mount("/", StaticFiles(directory=Path(__file__).parent / "src", html=True))
