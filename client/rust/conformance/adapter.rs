//! The adapter of the conformance suite. testdata/conformance/README.md describes its requests.

use std::collections::HashMap;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use impossibledb::{Change, Client, Collection, Cursor, Document, ErrorKind, EventStore, Find, Options, Record};
use impossibledb::{Credentials, EncryptionMode, MasterKey, Snapshot, Timestamp, Value, Write, doc};
use serde_json::{Value as Json, json};

type Failure = Box<dyn std::error::Error>;

enum Subscription {
    Feed(Cursor<Change<Document>>),
    Live(Cursor<Snapshot<Document>>),
}

#[derive(Default)]
struct Adapter {
    /// A failed login is also the result of later requests.
    client: Option<impossibledb::Result<Client>>,
    subscriptions: HashMap<String, Subscription>,
}

#[tokio::main]
async fn main() {
    let mut adapter = Adapter::default();
    while let Some(request) = read_request() {
        let response = match adapter.serve(&request).await {
            Ok(result) => json!({ "result": result }),
            Err(failure) => {
                let error = failure.downcast_ref::<impossibledb::Error>();
                let code = error.map_or(0, |error| error.code().0);
                let unknown = error.is_some_and(|error| error.kind() == ErrorKind::OutcomeUnknown);
                json!({ "error": { "code": code, "unknown": unknown, "message": failure.to_string() } })
            }
        };
        println!("{response}");
    }
}

fn read_request() -> Option<Json> {
    Some(serde_json::from_str(&std::io::stdin().lines().next()?.unwrap()).unwrap())
}

impl Adapter {
    async fn serve(&mut self, request: &Json) -> Result<Json, Failure> {
        let (op, name) = (text(&request["op"]), text(&request["name"]));
        if op == "connect" {
            *self = Self::default();
            let mut options: Options = text(&request["url"]).parse()?;
            options.token = request["token"].as_str().map(Into::into).or(options.token);
            options.timeout = request["timeoutMs"].as_u64().map_or(options.timeout, Duration::from_millis);
            self.client.insert(Client::with_options(options).await).clone()?;
            return Ok(Json::Null);
        }
        let client = &self.client.clone().ok_or("not connected")??;
        let collection = text(&request["collection"]);
        let (collection, events) = (client.collection(collection), client.events(collection));
        match op {
            _ if request["masterKeys"].is_array() => return encrypted(client, &collection, request).await,
            "login" => client.login(credentials(request)).await?,
            "logout" => client.logout(),
            "findAs" => {
                let theirs = client.as_user(credentials(request)).await?.collection(text(&request["collection"]));
                return Ok(list(find(&theirs, request).all().await?, record));
            }
            "writeBack" => {
                let found = collection.get(value(&request["id"])).await?.ok_or("no document")?;
                collection.put(found.id, &found.body).await?;
            }
            "countByTimes" => {
                let found = collection.get(value(&request["id"])).await?.ok_or("no document")?;
                let filter = impossibledb::doc! {
                    "_createdAt": { "$in": [found.created_at] },
                    "_updatedAt": { (request["operator"].as_str().ok_or("no operator")?): found.updated_at },
                };
                return Ok(collection.find(filter).count().await?.into());
            }
            "pages" => return pages(&collection, request).await,
            "call" => return Ok(to_json(client.call(name, &value(&request["value"])).await?)),
            "transaction" => return transaction(client, request).await,
            "watch" => _ = self.subscriptions.insert(name.into(), Subscription::Feed(collection.watch().await?)),
            "live" => {
                _ = self.subscriptions.insert(name.into(), Subscription::Live(find(&collection, request).live().await?))
            }
            "close" => _ = self.subscriptions.remove(name),
            "next" => {
                return Ok(match self.subscriptions.get_mut(name).ok_or("no such subscription")? {
                    Subscription::Live(live) => list(live.try_next().await?.ok_or("ended")?.records, record),
                    Subscription::Feed(feed) => {
                        record(feed.try_next().await?.and_then(|c| c.record).ok_or("no document")?)
                    }
                });
            }
            _ => return step(&collection, &events, request).await,
        }
        Ok(Json::Null)
    }
}

fn credentials(request: &Json) -> Credentials {
    match request["user"].as_str() {
        Some(user) => Credentials::password(user, text(&request["password"])),
        None => Credentials::token(text(&request["token"])),
    }
}

async fn pages(collection: &Collection, request: &Json) -> Result<Json, Failure> {
    let size = request["size"].as_u64().unwrap() as u32;
    let mut pages = vec![find(collection, request).page(size, None).await?];
    while let Some(cursor) = &pages[pages.len() - 1].cursor {
        pages.push(find(collection, request).page(size, Some(cursor)).await?);
    }
    Ok(list(pages, |page| list(page.records, |found| to_json(found.id))))
}

async fn encrypted(client: &Client, collection: &Collection, request: &Json) -> Result<Json, Failure> {
    let local = |secret| MasterKey::local(text(secret).as_bytes().try_into().unwrap());
    let mut masters = request["masterKeys"].as_array().unwrap().iter().map(local);
    let fields = client.field_encryption(masters.next().unwrap());
    let fields = masters.fold(fields, |fields, master| fields.with_master_key(master));
    let (id, key, field) = (value(&request["id"]), text(&request["key"]), text(&request["field"]));
    Ok(match text(&request["op"]) {
        "createVault" => fields.create_vault().await?.into(),
        "deleteKey" => fields.delete_key(key).await?.into(),
        "rewrapKeys" => fields.rewrap_keys().await?.into(),
        "put" => {
            let mode =
                |name| if name == "deterministic" { EncryptionMode::Deterministic } else { EncryptionMode::Randomized };
            let modes = request["fields"].as_object().unwrap().iter().map(|(path, m)| (path.as_str(), mode(text(m))));
            let encrypted =
                fields.encrypt_document(key, &Vec::from_iter(modes), &document(&request["document"])).await?;
            let written = collection.put(id, &encrypted).await?;
            json!({ "version": written.version, "time": written.time.to_string() })
        }
        "count" => {
            let wanted = fields.filter_value(key, field, value(&request["value"])).await?;
            collection.find(doc! { field: wanted }).count().await?.into()
        }
        _ => to_json(
            fields.decrypt_document(collection.get(id).at(at(request)).await?.ok_or("no document")?.body).await?,
        ),
    })
}

async fn transaction(client: &Client, request: &Json) -> Result<Json, Failure> {
    let mut attempts = 0;
    let committed = client.transaction().run(|tx| {
        attempts += 1;
        let first = attempts == 1;
        async move {
            let mut results = Vec::new();
            for one in request["steps"].as_array().unwrap() {
                let name = one["collection"].as_str().unwrap_or(text(&request["collection"]));
                results.push(match text(&one["op"]) {
                    "fail" => return Err(Failure::from("the application failed")),
                    "pause" if first => {
                        println!("{}", json!({ "result": "paused" }));
                        read_request();
                        Json::Null
                    }
                    "pause" => Json::Null,
                    "get" | "find" | "aggregate" | "append" => {
                        step(&tx.collection(name), &tx.events(name), one).await?
                    }
                    _ => write(&tx.collection(name), one).await.map(|_| Json::Null)?,
                });
            }
            Ok(results)
        }
    });
    Ok(committed.await?.value.into())
}

async fn step(collection: &Collection, events: &EventStore, request: &Json) -> Result<Json, Failure> {
    let items = |field: &str| request[field].as_array().unwrap().iter();
    let (name, stream) = (text(&request["name"]), text(&request["stream"]));
    Ok(match text(&request["op"]) {
        "get" => collection.get(value(&request["id"])).at(at(request)).await?.map(record).into(),
        "getMany" => list(collection.get_many(items("ids").map(value)).await?, |found| found.map(record).into()),
        "bulk" => list(collection.bulk(items("writes").map(|one| write(collection, one))).await?, |result| {
            result
                .map_or_else(|error| json!({ "code": error.code().0 }), |written| json!({ "version": written.version }))
        }),
        "updateMany" => find(collection, request).update(value(&request["update"])).await?.modified.into(),
        "deleteMany" => find(collection, request).delete().await?.modified.into(),
        "find" => list(find(collection, request).await?.to_vec().await?, record),
        "count" => find(collection, request).count().await?.into(),
        "aggregate" => list(collection.aggregate(items("pipeline").map(document)).await?, to_json),
        "history" => list(
            collection.history(value(&request["id"])).await?.to_vec().await?,
            |old| json!({ "version": old.version, "body": to_json(old.body.into()) }),
        ),
        "createIndex" => {
            let mut index = collection.create_index(document(&request["keys"])).name(name);
            if let Some(kind) = request["kind"].as_str() {
                index = index.kind(kind).options(document(&request["settings"]));
            }
            if request["unique"] == true { index.unique() } else { index }.await.map(|_| Json::Null)?
        }
        "dropIndex" => collection.drop_index(name).await?.into(),
        "indexes" => list(collection.indexes().await?, |index| index.name.into()),
        "append" => {
            let new = items("events").map(|event| (text(&event["type"]), document(&event["data"])));
            events.append(stream, request["expectedVersion"].as_u64(), new).await?.version.into()
        }
        "readStream" => {
            let read = events.read().stream(stream).start_at(request["from"].as_u64().unwrap_or(0));
            list(
                read.await?.to_vec().await?,
                |event| json!({ "sequence": event.version, "type": event.kind, "data": to_json(event.data.into()) }),
            )
        }
        _ => {
            let written = write(collection, request).await?;
            json!({ "version": written.version, "time": written.time.to_string() })
        }
    })
}

fn write(collection: &Collection, request: &Json) -> Write {
    let id = value(&request["id"]);
    let write = match text(&request["op"]) {
        "put" => collection.put(id, &document(&request["document"])),
        "insert" => collection.insert(id, &document(&request["document"])),
        "update" => collection.update(id, document(&request["update"])),
        "upsert" => collection.upsert(id, document(&request["update"])),
        "delete" => collection.delete(id),
        op => panic!("unknown operation {op}"),
    };
    if let Some(version) = request["ifVersion"].as_u64() { write.if_version(version) } else { write }
}

fn find(collection: &Collection, request: &Json) -> Find<Document> {
    let number = |field: &str| request[field].as_u64().unwrap_or(0);
    let mut find = collection.find(document(&request["filter"])).skip(number("skip")).limit(number("limit"));
    if let Some(order) = request.get("sort") {
        find = find.sort(document(order));
    }
    if let Some(projection) = request.get("projection") {
        find = find.project(document(projection));
    }
    find.at(at(request))
}

fn at(request: &Json) -> Timestamp {
    request["at"].as_str().map_or(Timestamp(0), |time| time.parse().unwrap())
}

fn text(json: &Json) -> &str {
    json.as_str().unwrap_or_default()
}

fn list<T>(items: Vec<T>, convert: impl Fn(T) -> Json) -> Json {
    items.into_iter().map(convert).collect()
}

fn record(record: Record<impl Into<Value>>) -> Json {
    json!({ "id": to_json(record.id), "version": record.version, "body": to_json(record.body.into()) })
}

fn document(json: &Json) -> Document {
    json.as_object().into_iter().flatten().map(|(name, field)| (name.clone(), value(field))).collect()
}

fn value(json: &Json) -> Value {
    match json {
        Json::Array(items) => Value::Array(items.iter().map(value).collect()),
        Json::Object(fields) => match fields.iter().next().map(|(name, field)| (name.as_str(), text(field))) {
            Some(("$numberLong", n)) => Value::Int(n.parse().unwrap()),
            Some(("$numberDecimal", n)) => Value::Decimal(n.parse().unwrap()),
            Some(("$date", date)) => Value::DateTime(date.parse().unwrap()),
            Some(("$oid", id)) => Value::ObjectId(id.parse().unwrap()),
            Some(("$uuid", id)) => Value::Uuid(id.parse().unwrap()),
            Some(("$bytes", bytes)) => Value::Bytes(BASE64_STANDARD.decode(bytes).unwrap()),
            _ => Value::Document(document(json)),
        },
        scalar => serde_json::from_value(scalar.clone()).unwrap(),
    }
}

fn to_json(value: Value) -> Json {
    match value {
        Value::Int(n) if n.unsigned_abs() > 1 << 53 => json!({ "$numberLong": n.to_string() }),
        Value::Decimal(n) => json!({ "$numberDecimal": n }),
        Value::DateTime(date) => json!({ "$date": date }),
        Value::ObjectId(id) => json!({ "$oid": id }),
        Value::Uuid(id) => json!({ "$uuid": id }),
        Value::Bytes(bytes) => json!({ "$bytes": BASE64_STANDARD.encode(bytes) }),
        Value::Array(items) => list(items, to_json),
        Value::Document(fields) => fields.into_iter().map(|(name, field)| (name, to_json(field))).collect(),
        other => json!(other),
    }
}
