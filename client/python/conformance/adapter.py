"""The adapter of testdata/conformance/README.md. With IDB_TEST_ADAPTER=sync it runs Client instead of AsyncClient."""

import asyncio
import base64
import inspect
import json
import os
import sys
from collections.abc import Callable
from datetime import datetime
from decimal import Decimal
from typing import Any
from uuid import UUID

import impossibledb as idb

Json = dict[str, Any]

WRAPPERS: dict[str, Callable[[Any], object]] = {
    "$numberLong": idb.Int64,
    "$numberDecimal": Decimal,
    "$date": lambda text: datetime.fromisoformat(text.replace("Z", "+00:00")),
    "$oid": idb.ObjectId,
    "$uuid": UUID,
    "$bytes": base64.b64decode,
}


def from_json(fields: Json) -> object:
    name = next(iter(fields), "")
    return WRAPPERS[name](fields[name]) if name in WRAPPERS else fields


def to_json(value: Any) -> object:
    match value:
        case idb.Document():
            return {"id": to_json(value.id), "version": value.version, "body": to_json(value.data)}
        case idb.WriteResult():
            return {"version": value.version, "time": str(value.timestamp)}
        case dict():
            return {name: to_json(item) for name, item in value.items()}
        case list():
            return [to_json(item) for item in value]
        case int() if abs(value) > 2**53:
            return {"$numberLong": str(value)}
        case Decimal():
            return {"$numberDecimal": str(value)}
        case datetime():
            return {"$date": value.isoformat(timespec="milliseconds").replace("+00:00", "Z")}
        case idb.ObjectId():
            return {"$oid": str(value)}
        case UUID():
            return {"$uuid": str(value)}
        case bytes():
            return {"$bytes": base64.b64encode(value).decode()}
    return value


def respond(response: Json) -> None:
    print(json.dumps(response), flush=True)


async def done(result: Any) -> Any:
    """Returns the result of a method of either client."""
    return await result if inspect.isawaitable(result) else result


def bulk_item(request: Json) -> idb.Write:
    op, id, version = request["op"], request["id"], request.get("ifVersion")
    if op == "put":
        return idb.Put(id, request["document"], if_version=version)
    if op == "insert":
        return idb.Insert(request["document"], id=id)
    if op == "delete":
        return idb.Delete(id, if_version=version)
    return idb.Update(id, request["update"], upsert=op == "upsert", if_version=version)


def new_events(request: Json) -> list[idb.NewEvent]:
    return [idb.NewEvent(event["type"], event["data"]) for event in request["events"]]


def options(request: Json, *names: str) -> Json:
    return {name: request[name] for name in names if name in request}


def call(collection: Any, request: Json) -> Any:
    """Starts an operation that is one method of a collection."""
    id, version = request.get("id"), request.get("ifVersion")
    match request["op"]:
        case "get":
            return collection.get(id, **options(request, "at"))
        case "getMany":
            return collection.get_many(request["ids"])
        case "put":
            return collection.put(id, request["document"], if_version=version)
        case "insert":
            return collection.insert(request["document"], id=id)
        case "update" | "upsert" as op:
            return collection.update(id, request["update"], upsert=op == "upsert", if_version=version)
        case "delete":
            return collection.delete(id, if_version=version)
        case "find":
            found = collection.find(request["filter"], **options(request, "sort", "projection", "skip", "limit", "at"))
            return found.to_list()
        case "count":
            return collection.count(request["filter"])
        case "aggregate":
            return collection.aggregate(request["pipeline"]).to_list()
        case "dropIndex":
            return collection.drop_index(request["name"])
    raise NotImplementedError(request["op"])


class Adapter:
    def __init__(self, sync: bool) -> None:
        self.sync = sync
        self.client: Any = None
        self.subscriptions: dict[str, Any] = {}

    async def handle(self, request: Json) -> object:
        if request["op"] == "connect":
            if self.client:
                await done(self.client.close())
            client_type = idb.Client if self.sync else idb.AsyncClient
            self.client = client_type(request["url"], token=request.get("token"), timeout=request["timeoutMs"] / 1000)
            return None
        name = request.get("collection", "")
        collection, streams = self.client.collection(name), self.client.streams(name)
        if "masterKeys" in request:
            return await self.encrypted(collection, request)
        match request["op"]:
            case "login":
                await done(self.client.login(**options(request, "user", "password", "token")))
            case "logout":
                await done(self.client.logout())
            case "findAs":
                other = self.client.as_user(**options(request, "user", "password", "token"))
                try:
                    return await done(other.collection(name).find(request["filter"]).to_list())
                finally:
                    await done(other.close())
            case "writeBack":
                document = await done(collection.get(request["id"]))
                await done(collection.put(document.id, document))
            case "countByTimes":
                document = await done(collection.get(request["id"]))
                updated = {request["operator"]: document.updated_at}
                return await done(
                    collection.count({"_createdAt": {"$in": [document.created_at]}, "_updatedAt": updated})
                )
            case "pages":
                query = options(request, "filter", "sort", "size")
                pages = [await done(collection.find_page(**query))]
                while pages[-1].cursor:
                    pages.append(await done(collection.find_page(**query, cursor=pages[-1].cursor)))
                return [[document.id for document in page.documents] for page in pages]
            case "bulk":
                try:
                    results = await done(collection.bulk_write(map(bulk_item, request["writes"])))
                except idb.errors.BulkWriteError as error:
                    results = error.results
                return [{"version": r.version} if isinstance(r, idb.WriteResult) else {"code": r.code} for r in results]
            case "updateMany":
                return (await done(collection.update_many(request["filter"], request["update"]))).modified
            case "deleteMany":
                return (await done(collection.delete_many(request["filter"]))).modified
            case "history":
                versions = await done(collection.history(request["id"]).to_list())
                return [{"version": version.version, "body": version.data} for version in versions]
            case "createIndex":
                spec = options(request, "keys", "name", "unique", "kind")
                await done(collection.create_index(**spec, options=request.get("settings")))
            case "indexes":
                return [index.name for index in await done(collection.list_indexes())]
            case "append":
                expected = request.get("expectedVersion")
                result = await done(streams.append(request["stream"], new_events(request), expected_version=expected))
                return result.version
            case "call":
                return await done(self.client.call(request["name"], request["value"]))
            case "readStream":
                events = await done(streams.read(request["stream"], from_version=request["from"]).to_list())
                return [{"sequence": event.version, "type": event.type, "data": event.data} for event in events]
            case "transaction":
                return await self.transact(name, request["steps"])
            case "watch":
                self.subscriptions[request["name"]] = await done(collection.watch())
            case "live":
                query = collection.live(request["filter"], **options(request, "sort", "limit"))
                self.subscriptions[request["name"]] = await done(query)
            case "next":
                subscription = self.subscriptions[request["name"]]
                item = next(subscription) if self.sync else await anext(subscription)
                if isinstance(item, idb.Snapshot):
                    return item.documents
                return item.document or {"id": item.id, "version": item.version, "body": None}
            case "close":
                await done(self.subscriptions.pop(request["name"]).close())
            case _:
                return await done(call(collection, request))
        return None

    async def encrypted(self, collection: Any, request: Json) -> object:
        fields = self.client.field_encryption([idb.MasterKey.local(key.encode()) for key in request["masterKeys"]])
        match request["op"]:
            case "createVault":
                return await done(fields.create_vault())
            case "deleteKey":
                return await done(fields.delete_key(request["key"]))
            case "rewrapKeys":
                return await done(fields.rewrap_keys())
            case "put":
                document = await done(fields.encrypt_document(request["key"], request["fields"], request["document"]))
                return await done(collection.put(request["id"], document))
            case "count":
                wanted = await done(fields.filter_value(request["key"], request["field"], request["value"]))
                return await done(collection.count({request["field"]: wanted}))
        return await done(fields.decrypt_document(await done(call(collection, request))))

    async def transact(self, name: str, steps: list[Json]) -> object:
        paused = False

        async def attempt(transaction: Any) -> list[object]:
            nonlocal paused
            results: list[object] = []
            for step in steps:
                result, target = None, step.get("collection", name)
                if step["op"] == "fail":
                    raise RuntimeError("the application failed")
                if step["op"] == "append":
                    events, expected = new_events(step), step.get("expectedVersion")
                    await done(transaction.append(target, step["stream"], events, expected_version=expected))
                elif step["op"] != "pause":
                    result = await done(call(transaction.collection(target), step))
                elif not paused:
                    paused = True
                    respond({"result": "paused"})
                    await asyncio.to_thread(sys.stdin.readline)
                results.append(result if step["op"] in ("get", "find", "aggregate") else None)
            return results

        if self.sync:
            return await asyncio.to_thread(self.client.transact, lambda transaction: asyncio.run(attempt(transaction)))
        return await self.client.transact(attempt)


async def main() -> None:
    adapter = Adapter(sync=os.environ.get("IDB_TEST_ADAPTER") == "sync")
    while line := await asyncio.to_thread(sys.stdin.readline):
        try:
            respond({"result": to_json(await adapter.handle(json.loads(line, object_hook=from_json)))})
        except idb.errors.Error as error:
            respond({"error": {"code": error.code, "unknown": error.outcome_unknown, "message": str(error)}})
        except RuntimeError as error:
            respond({"error": {"code": 0, "unknown": False, "message": repr(error)}})


if __name__ == "__main__":
    asyncio.run(main())
