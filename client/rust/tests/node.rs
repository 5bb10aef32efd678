//! What the conformance suite does not cover, against real nodes. IDB is the path of the server.

use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, SystemTime};
use std::{env, fs};

use futures_util::FutureExt;
use impossibledb::*;
use serde::{Deserialize, Serialize};

struct Node {
    process: Child,
    dir: PathBuf,
    url: String,
}

fn idb() -> Command {
    Command::new(env::var("IDB").unwrap_or(concat!(env!("CARGO_MANIFEST_DIR"), "/../../bin/idb").into()))
}

fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

impl Node {
    fn start(name: &str, flags: &[&str]) -> Self {
        let dir = env::temp_dir().join(format!("idb-rust-{}-{name}", std::process::id()));
        let mut command = idb();
        command.args(["dev", "--shards=3", "--port", "0", "--data"]).arg(dir.join("data")).args(flags);
        let mut node = Self { process: command.stderr(Stdio::piped()).spawn().unwrap(), dir, url: String::new() };
        let mut lines = BufReader::new(node.process.stderr.as_mut().unwrap()).lines().map_while(Result::ok);
        let url = lines.find_map(|line| Some(line.split_once("IDB_ADDR=")?.1.trim_matches('\'').to_owned()));
        node.url = url.expect("the node prints its URL");
        node
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        _ = self.process.kill();
        _ = self.process.wait();
        _ = fs::remove_dir_all(&self.dir);
    }
}

fn code<T>(result: Result<T>) -> Code {
    result.err().expect("an error").code()
}

/// The steps share a node. Each runs in a task of its own, which also proves that its futures are `Send`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn features() {
    let node = Node::start("features", &[]);
    let client = Client::connect(&format!("{}?connections=2", node.url)).await.unwrap();
    let steps = [
        tokio::spawn(typed_documents(client.clone())),
        tokio::spawn(flattened_structs(client.clone())),
        tokio::spawn(chrono_and_uuid(client.clone())),
        tokio::spawn(plain_chrono_and_uuid(client.clone())),
        tokio::spawn(many_documents(client.clone())),
        tokio::spawn(catalog(client.clone())),
        tokio::spawn(read_levels(client.clone())),
        tokio::spawn(transactions(client.clone())),
        tokio::spawn(cancellation(client.clone())),
        tokio::spawn(feeds(client.clone())),
        tokio::spawn(live_queries(client.clone())),
        tokio::spawn(events(client.clone())),
        tokio::spawn(encryption_vectors(client.clone())),
        tokio::spawn(data_keys(client.clone())),
    ];
    let all = tokio::time::timeout(Duration::from_secs(300), futures_util::future::join_all(steps)).await.unwrap();
    assert!(all.iter().all(|step| matches!(step, Ok(Ok(())))), "{all:#?}");
    assert_eq!(code(Client::connect(&format!("{}?cluster=other", node.url)).await), Code::WRONG_CLUSTER);
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
enum Role {
    Guest,
    Member { since: DateTime },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct User {
    #[serde(rename = "_id")]
    id: Option<String>,
    balance: Decimal,
    weight: f32,
    roles: Vec<Role>,
}

async fn encryption_vectors(client: Client) -> Result<()> {
    use serde_json::Value as Json;
    let vectors: Json = serde_json::from_slice(&fs::read("../../testdata/encryption/vectors.json").unwrap()).unwrap();
    let text = |json: &Json| json.as_str().unwrap().to_owned();
    let bytes = |json: &Json| -> Vec<u8> {
        let hex = text(json);
        (0..hex.len()).step_by(2).map(|i| u8::from_str_radix(&hex[i..i + 2], 16).unwrap()).collect()
    };
    let list = |json: &Json| json.as_array().unwrap().clone();
    let value = |json: &Json| rmp_serde::from_slice::<Value>(&bytes(json)).unwrap();
    let ciphertext = |vector: &Json| Value::Extension(3, [vec![0xec], bytes(&vector["ciphertext"])].concat());

    let fields = client.field_encryption(MasterKey::local(&bytes(&vectors["masterKey"]).try_into().unwrap()));
    fields.create_vault().await?;
    let (name, wrapped) = (text(&vectors["keyName"]), bytes(&vectors["wrappedKey"]));
    let key =
        doc! { "keyId": text(&vectors["keyId"]), "masterKey": text(&vectors["masterKeyId"]), "wrappedKey": wrapped };
    client.collection("keyvault").put(&name, &key).await?;
    for vector in list(&vectors["deterministic"]) {
        for input in [list(&vector["equal"]), vec![vector["plaintext"].clone()]].concat() {
            let encrypted = fields.encrypt_deterministic(&name, &text(&vector["field"]), value(&input)).await?;
            assert_eq!(encrypted, ciphertext(&vector), "{vector}");
        }
    }
    for vector in [list(&vectors["deterministic"]), list(&vectors["randomized"])].concat() {
        // The text shows the order of fields, and NaN equals itself in it.
        let decrypted = fields.decrypt(&ciphertext(&vector)).await?;
        assert_eq!(format!("{decrypted:?}"), format!("{:?}", value(&vector["plaintext"])), "{vector}");
    }
    for vector in list(&vectors["invalid"]) {
        assert_eq!(code(fields.decrypt(&ciphertext(&vector)).await).0, vector["code"], "{vector}");
    }
    Ok(())
}

async fn data_keys(client: Client) -> Result<()> {
    let reverse = |bytes: Vec<u8>| async move { Ok::<_, String>(bytes.into_iter().rev().collect()) };
    let open = || client.field_encryption(MasterKey::new("kms", reverse, reverse)).with_vault("keys");
    client.collection::<Document>("ordinary").create(CollectionOptions::default()).await?;
    assert_eq!(code(open().with_vault("ordinary").create_key("ada").await), Code::BAD_COLLECTION);
    open().create_vault().await?;
    let faulty = MasterKey::new("kms", reverse, |bytes| async { Ok(bytes) });
    assert_eq!(code(client.field_encryption(faulty).with_vault("keys").create_key("bob").await), Code::BAD_MASTER_KEY);

    let (own, other, uncached) = (open(), open(), open().with_cache_ttl(Duration::ZERO));
    let race = tokio::try_join!(own.encrypt_deterministic("ada", "f", 1), other.encrypt_deterministic("ada", "f", 1))?;
    assert_eq!(race.0, race.1);
    assert_eq!(Vec::from_iter(own.keys().await?.to_vec().await?.into_iter().map(|key| key.id)), ["ada".into()]);
    assert_ne!(own.encrypt("ada", 1).await?, own.encrypt("ada", 1).await?);

    let ada = User { id: Some("ada".into()), balance: "1.10".parse()?, weight: 60.0, roles: vec![Role::Guest] };
    let modes = [("weight", EncryptionMode::Deterministic), ("roles", EncryptionMode::Randomized)];
    let encrypted = own.encrypt_document("ada", &modes, &ada).await?;
    for fields in [&own, &other, &uncached] {
        assert_eq!(fields.decrypt_document::<User>(encrypted.clone()).await?, ada);
    }
    assert_eq!(code(own.encrypt_document("ada", &[("roles.0", modes[1].1)], &ada).await), Code::BAD_REQUEST);
    assert_eq!(code(own.decrypt(&encrypted["balance"]).await), Code::BAD_CIPHERTEXT);

    own.delete_key("ada").await?;
    assert_eq!(other.decrypt(&race.0).await?, Value::Int(1));
    assert_eq!(
        [code(own.decrypt(&race.0).await), code(uncached.decrypt(&race.0).await)],
        [Code::DATA_KEY_NOT_FOUND; 2]
    );
    Ok(())
}

async fn typed_documents(client: Client) -> Result<()> {
    let users = client.collection::<User>("users");
    let roles = vec![Role::Guest, Role::Member { since: DateTime::now() }];
    let mut ada = User { id: None, balance: "1.10".parse()?, weight: 0.1, roles };
    let added = users.add(&ada).await?;
    ada.id = added.id.as_str().map(Into::into);
    assert_eq!(users.get(&added.id).await?.unwrap().body, ada);
    assert_eq!(users.put(&added.id, &ada).await?.version, 2);
    assert_eq!(users.get(&added.id).version(1).await?.unwrap().updated_at, added.time);
    assert_eq!(code(users.put("other", &ada).await), Code::BAD_ID);
    assert_eq!(users.delete(&added.id).if_version(1).await.unwrap_err().current_version(), Some(2));
    assert_eq!(code(users.delete(&added.id).if_version(0).await), Code::BAD_REQUEST);

    let plain: Collection = client.collection("users");
    let ids: [Value; 3] = [5.0.into(), "0.10".parse::<Decimal>()?.into(), Value::Long(7)];
    let body = doc! { "$_version": "own", "long": Value::Long(1), "regex": Value::Extension(5, b"\x0b^a\0i".into()) };
    for id in ids {
        plain.put(&id, &body).await?;
        let found = plain.get(&id).await?.unwrap();
        assert_eq!((found.id, &found.body), (id, &body));
    }
    let mut mixed = users.find(doc! {}).await?;
    assert_eq!(mixed.try_next().await?.unwrap().body, ada);
    assert_eq!([code(mixed.try_next().await), code(mixed.try_next().await)], [Code::BAD_DOCUMENT; 2]);
    Ok(())
}

async fn many_documents(client: Client) -> Result<()> {
    let items: Collection = client.collection("items");
    let pad = "x".repeat(1000);
    let results = items.bulk((0..2500).map(|i| items.insert(i, &doc! { "n": i, "pad": &pad }))).await?;
    assert!(results.into_iter().map(|result| result.unwrap().id).eq((0..2500).map(Value::from)));

    let cursor = items.find(doc! {}).skip(100).limit(2300).await?;
    items.find(doc! { "n": 2000 }).delete().await?;
    assert!(cursor.to_vec().await?.into_iter().map(|record| record.id).eq((100..2400).map(Value::from)));
    let found = items.get_many(1500..2100).await?;
    assert!(found.iter().map(Option::is_some).eq((1500..2100).map(|i| i != 2000)));

    // More requests than a connection may have in flight.
    let gets = futures_util::future::try_join_all((0..2500).map(|i| items.get(i).into_future())).await?;
    assert_eq!(gets.iter().flatten().count(), 2499);
    assert_eq!(code(items.put("huge", &doc! { "pad": vec![0_u8; 21 << 20] }).await), Code::FRAME_TOO_LARGE);
    assert_eq!(code(items.bulk([client.collection::<Document>("other").delete(1)]).await), Code::BAD_REQUEST);

    let upserted = items.find(doc! { "n": -1 }).upsert(doc! { "$set": { "pad": "" } }).await?.upserted_id.unwrap();
    assert_eq!(items.find(doc! {}).sort(doc! { "n": 1 }).first().await?.unwrap().id, upserted);
    let _: Vec<Document> = items.aggregate([doc! { "$match": { "n": { "$lt": 3 } } }, doc! { "$out": "few" }]).await?;
    assert_eq!(client.collection::<Document>("few").find(doc! {}).count().await?, 4);
    Ok(())
}

async fn catalog(client: Client) -> Result<()> {
    let orders: Collection = client.collection("catalog");
    orders.create(CollectionOptions { separator: "/".into(), ..Default::default() }).await?;
    assert_eq!(code(orders.create(CollectionOptions::default()).await), Code::COLLECTION_EXISTS);
    orders.bulk(["a/1", "a/2"].map(|id| orders.put(id, &doc! { "n": 1 }))).await?;
    assert_eq!(code(orders.create_index(doc! { "n": 1 }).unique().await), Code::DUPLICATE_VALUE);
    assert_eq!(code(orders.create_index(doc! { "n": 2 }).await), Code::BAD_INDEX);
    assert!(client.collection_names().await?.contains(&"catalog".into()));
    orders.drop().await?;
    assert_eq!(orders.get("a/1").await?, None);
    assert_eq!(code(orders.delete("a/1").await), Code::COLLECTION_NOT_FOUND);
    assert!(orders.put("a/1", &doc! {}).await?.created);
    Ok(())
}

async fn read_levels(client: Client) -> Result<()> {
    let log: Collection = client.collection("levels");
    for n in 1..=20 {
        let token = log.put(n, &doc! {}).await?.time.to_string();
        assert_eq!(log.find(doc! {}).snapshot().count().await?, n as u64);
        assert_eq!(
            log.find(doc! {}).stale(Duration::from_secs(60)).not_before(token.parse()?).count().await?,
            n as u64
        );
    }
    let soon = SystemTime::now() + Duration::from_millis(300);
    log.get(1).at(DateTime(soon.into())).await?;
    assert!(SystemTime::now() + Duration::from_millis(5) >= soon, "a get waits for a time in the near future");
    Ok(())
}

async fn transactions(client: Client) -> Result<()> {
    let counters: Collection = client.collection("counters");
    let first = counters.put("c", &doc! { "n": 0 }).await?;
    let increment = || {
        client.transaction().run(|tx| async move {
            let counters: Collection = tx.collection("counters");
            let n = counters.get("c").await?.unwrap()["n"].as_i64().unwrap();
            counters.put("c", &doc! { "n": n + 1 }).await
        })
    };
    futures_util::future::try_join_all((0..8).map(|_| increment())).await?;
    assert_eq!(counters.get("c").await?.unwrap()["n"], 8.into());

    let past = client.transaction().at(first.time).begin().await?;
    assert_eq!(past.collection::<Document>("counters").get_many(["c"]).await?[0].as_ref().unwrap().version, 1);
    assert_eq!(code(past.collection::<Document>("counters").watch().await), Code::UNSUPPORTED);
    assert_eq!(code(counters.get("c").for_update().await), Code::BAD_REQUEST);

    let abandoned = client.transaction().begin().await?;
    abandoned.collection::<Document>("counters").get("c").for_update().await?;
    abandoned.collection::<Document>("counters").find(doc! {}).delete().await?;
    drop(abandoned);
    assert_eq!(counters.update("c", doc! { "$inc": { "n": 1 } }).await?.version, 10);

    let commit_early = client.transaction().run(|tx| async move {
        tx.collection::<Document>("counters").put("early", &doc! {}).await?;
        tx.commit().await
    });
    let committed = commit_early.await?;
    assert_eq!(committed.time, committed.value);
    Ok(())
}

async fn cancellation(client: Client) -> Result<()> {
    let counters: Collection = client.collection("cancelled");
    counters.put("c", &doc! { "n": 0 }).await?;
    for n in 1..=20 {
        let id = client.request_id();
        let increment = || counters.update("c", doc! { "$inc": { "n": 1 } }).request_id(id);
        _ = increment().into_future().now_or_never();
        assert_eq!((increment().await?.version, increment().await?.version), (n + 1, n + 1));
    }
    let tx = client.transaction().begin().await?;
    if tx.collection::<Document>("cancelled").delete("c").into_future().now_or_never().is_none() {
        assert_eq!(code(tx.commit().await), Code::BAD_REQUEST);
    }
    Ok(())
}

async fn feeds(client: Client) -> Result<()> {
    let tasks: Collection = client.collection("feeds");
    let start = tasks.put("other", &doc! {}).await?.time;
    let mut feed = tasks.watch().filter(doc! { "mine": true }).with_before().await?;
    assert!(feed.try_next().now_or_never().is_none());
    tasks.delete("other").await?;
    tasks.put("a", &doc! { "mine": true }).await?;
    tasks.delete("a").await?;
    let (insert, delete) = (feed.try_next().await?.unwrap(), feed.try_next().await?.unwrap());
    assert_eq!((insert.kind, delete.kind), (ChangeKind::Insert, ChangeKind::Delete));
    assert_eq!(delete.before.unwrap().body, doc! { "mine": true });
    assert_eq!(tasks.watch().resume_after(&insert.token).await?.try_next().await?.unwrap().time, delete.time);
    assert_eq!(tasks.watch().since(start).await?.try_next().await?.unwrap().record.unwrap().id, "other".into());
    tasks.drop().await?;
    assert_eq!(feed.try_next().await?.unwrap().kind, ChangeKind::DropCollection);
    Ok(())
}

async fn live_queries(client: Client) -> Result<()> {
    let tasks: Collection = client.collection("live");
    tasks.put(0, &doc! { "n": 0 }).await?;
    for round in 1..=2 {
        // The second round opens a new live set.
        let mut all = tasks.find(doc! {}).project::<Document>(doc! { "n": 1 }).live().await?;
        let mut one = tasks.find(doc! { "n": round }).live().await?;
        assert_eq!(code(tasks.find(doc! { "n": { "$no": 1 } }).live().await), Code::BAD_QUERY);
        assert_eq!(one.try_next().await?.unwrap().records.len(), 0);
        assert_eq!(all.try_next().await?.unwrap().records.len(), round as usize);
        assert!(all.try_next().now_or_never().is_none());
        let written = tasks.put(round, &doc! { "n": round, "hidden": true }).await?;
        let (all, one) = (all.try_next().await?.unwrap(), one.try_next().await?.unwrap());
        assert_eq!(all.records.last().unwrap().body, doc! { "n": round });
        assert!(all.time == one.time && one.time >= written.time && one.records[0].id == written.id);
    }
    Ok(())
}

async fn events(client: Client) -> Result<()> {
    let orders: EventStore = client.events("orders");
    assert_eq!(code(orders.append("a", None, [("opened", doc! {})]).await), Code::COLLECTION_NOT_FOUND);
    orders.create().await?;
    let mut followed = orders.read().follow().await?;
    orders.append("a", Some(0), (0..600).map(|i| ("counted", doc! { "i": i }))).await?;
    orders
        .append("b", None, [NewEvent { kind: "opened".into(), data: doc! {}, metadata: Some(doc! { "by": 1 }) }])
        .await?;
    assert_eq!(orders.append("a", Some(1), [("late", doc! {})]).await.unwrap_err().current_version(), Some(600));

    let newest_first = orders.read().stream("a").reverse().await?.to_vec().await?;
    assert!(newest_first.iter().map(|event| event.version).eq((1..=600).rev()));
    let rest = orders.read().after(&newest_first[0].position).await?.to_vec().await?;
    assert_eq!((rest.len(), &rest[0].metadata), (1, &Some(doc! { "by": 1 })));
    assert_eq!(followed.try_next().await?.unwrap().data, doc! { "i": 0 });
    Ok(())
}

#[tokio::test]
async fn only_the_own_ca_vouches_for_a_node_without_its_host_name() {
    let node = Node::start("secure", &["--secure"]);
    run(idb().args(["cert", "node", "n1", "--host", "elsewhere.invalid"]).current_dir(node.dir.join("data")));
    let mut options: Options = node.url.parse().unwrap();
    Client::with_options(options.clone()).await.unwrap();

    run(idb().args(["cert", "authority"]).current_dir(&node.dir));
    options.tls_ca = Some(node.dir.join("certs/ca.pem"));
    assert_eq!(code(Client::with_options(options.clone()).await), Code::NOT_TRUSTED);
    (options.tls, options.tls_ca) = (true, None);
    assert!(Client::with_options(options).await.is_err());
}

/// Builds the README's example in empty projects, from the package and from a git repository.
#[test]
#[ignore = "make install-test runs it"]
fn installs() {
    let node = Node::start("install", &[]);
    let source = Path::new(env!("CARGO_MANIFEST_DIR"));
    let block =
        |language: &str| include_str!("../README.md").split(language).nth(1).unwrap().split("```").next().unwrap();
    let package = format!("impossibledb-{}", env!("CARGO_PKG_VERSION"));
    run(Command::new("tar").arg("-xzf").arg(source.join(format!("../../dist/{package}.crate"))).current_dir(&node.dir));
    let from_package = format!("path = \"{}\"", node.dir.join(package).display());
    let from_git = format!("git = \"file://{}\"", source.join("../..").canonicalize().unwrap().display());

    for (name, origin) in [("package", from_package), ("git", from_git)] {
        let project = node.dir.join(name);
        fs::create_dir_all(project.join("src")).unwrap();
        let dependencies = block("```toml").replace("git = \"https://github.com/impossibledb/idb\"", &origin);
        let manifest =
            format!("[package]\nname = \"{name}\"\nedition = \"2024\"\n[profile.dev]\ndebug = false{dependencies}");
        fs::write(project.join("Cargo.toml"), manifest).unwrap();
        fs::write(project.join("src/main.rs"), block("```rust,no_run")).unwrap();
        let mut cargo = Command::new("cargo");
        cargo.args(["run", "--quiet"]).current_dir(project).env("IDB_URL", &node.url);
        assert_eq!(run(cargo.env("CARGO_TARGET_DIR", source.join("target"))), "visits: Int(1) now, Int(0) before\n");
    }
}

async fn flattened_structs(client: Client) -> Result<()> {
    #[derive(Deserialize)]
    struct Meta {
        _version: u64,
    }
    #[derive(Deserialize)]
    struct Item {
        _id: Option<String>,
        #[serde(flatten)]
        meta: Meta,
        #[serde(flatten)]
        rest: Document,
    }
    let stored = doc! { "long": Value::Long(5), "int": -5, "date": DateTime::now() };
    client.collection("flattened").put("a", &stored).await?;
    let item = client.collection::<Item>("flattened").get("a").await?.unwrap().body;
    assert_eq!((item._id.as_deref(), item.meta._version, item.rest), (Some("a"), 1, stored));
    Ok(())
}

async fn chrono_and_uuid(client: Client) -> Result<()> {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Inner {
        #[serde(with = "impossibledb::native")]
        at: Option<chrono::DateTime<chrono::Utc>>,
        views: Long,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Item {
        #[serde(with = "impossibledb::native")]
        owners: Vec<uuid::Uuid>,
        #[serde(flatten)]
        inner: Inner,
    }
    let (id, now) = (uuid::Uuid::from_u128(7), DateTime::now().0);
    let item = Item { owners: vec![id], inner: Inner { at: Some(now), views: Long(5) } };
    let items = client.collection("native");
    items.put(id, &item).await?;
    let filter = doc! { "_id": id, "owners": id, "at": now, "views": { "$type": "long" } };
    assert_eq!(items.find(filter).first().await?.unwrap().body, item);

    // This is how the fields are stored without the attribute.
    let plain = doc! { "owners": [id.as_bytes().to_vec()], "at": now.to_rfc3339(), "views": 5 };
    client.collection("native").put("plain", &plain).await?;
    assert_eq!(items.get("plain").await?.unwrap().body, item);
    Ok(())
}

async fn plain_chrono_and_uuid(client: Client) -> Result<()> {
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Inner {
        seen: Vec<chrono::DateTime<chrono::Utc>>,
        parent: Option<uuid::Uuid>,
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Item {
        at: chrono::DateTime<chrono::Utc>,
        owner: uuid::Uuid,
        #[serde(flatten)]
        inner: Inner,
        #[serde(flatten)]
        rest: Document,
    }
    let (id, now) = (uuid::Uuid::from_u128(7), DateTime::now().0);
    let rest = doc! { "date": now, "text": DateTime(now).to_string(), "uuid": id, "long": Long(5) };
    let item = Item { at: now, owner: id, inner: Inner { seen: vec![now], parent: Some(id) }, rest };
    let items = client.collection("plain");
    items.put("a", &item).await?;
    assert_eq!(items.get("a").await?.unwrap().body, item);

    // Other SDKs store dates and UUIDs, and Go stores a UUID as a string by default.
    for id in [Value::from(id), id.to_string().into()] {
        let mut stored = doc! { "at": now, "owner": &id, "seen": [now], "parent": &id };
        stored.extend(item.rest.clone());
        client.collection("plain").put("a", &stored).await?;
        assert_eq!(items.get("a").await?.unwrap().body, item);
    }

    #[derive(Deserialize)]
    struct Dated {
        #[serde(rename = "_createdAt")]
        created: chrono::DateTime<chrono::Utc>,
        #[serde(flatten)]
        inner: Inner,
    }
    let dated = client.collection::<Dated>("plain").get("a").await?.unwrap();
    assert_eq!((dated.created, &dated.inner), (dated.created_at.date().0, &item.inner));
    Ok(())
}

#[tokio::test]
async fn a_write_is_not_retried_as_another_user() {
    let node = Node::start("logout", &[]);
    let client = Client::connect(&node.url).await.unwrap();
    let mut write = client.collection::<Document>("c").find(doc! {}).delete().boxed();
    assert!((&mut write).now_or_never().is_none());
    client.logout();
    assert_eq!(code(write.await), Code::OUTCOME_UNKNOWN);
}
