//! Creating and dropping collections and indexes.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::collection::Scope;
use crate::net::{Response, codec::Wire, deadline_after, msg, pause};
use crate::{Code, Collection, Document, Error, Result, Value, value::encode, write::resolve};

/// The options of a new collection.
#[derive(Clone, Debug, Default)]
pub struct CollectionOptions {
    /// Documents whose IDs are equal up to this string are stored together. Empty means none.
    pub separator: String,
    /// How long old versions are retained, in seconds. Zero means the cluster's default.
    pub retention_seconds: u64,
}

/// An index of a collection.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Index {
    /// Its name.
    pub name: String,
    /// The paths of its fields.
    pub fields: Vec<String>,
    /// Whether it rejects duplicate keys.
    pub unique: bool,
    /// Whether it is built, so that queries use it.
    pub ready: bool,
}

impl Scope {
    pub async fn change_catalog<R: Wire>(
        &self,
        kind: u8,
        request: impl FnOnce(String, msg::RequestID) -> R,
    ) -> Result<Response> {
        let client = self.outside_transaction("catalog changes")?;
        client.write(kind, &request(self.name.to_string(), client.request_id().to_wire())).await
    }

    async fn indexes(&self) -> Result<Vec<msg::IndexInfo>> {
        let request = msg::IndexesRequest { collection: self.name.to_string(), ..Default::default() };
        Ok(self.client.read(msg::INDEXES, &request).await?.single::<msg::IndexesReply>()?.indexes)
    }
}

impl<T> Collection<T> {
    /// Creates the collection. It succeeds if one with the same options exists.
    pub async fn create(&self, options: CollectionOptions) -> Result<()> {
        let CollectionOptions { separator, retention_seconds } = options;
        let options = msg::CollectionOptions { separator, retention_seconds, ..Default::default() };
        let request = |name, request_id| msg::CreateCollectionRequest { name, options, request_id, implicit: false };
        self.scope.change_catalog(msg::CREATE_COLLECTION, request).await.map(drop)
    }

    /// Drops the collection with its documents, history and indexes.
    pub async fn drop(&self) -> Result<()> {
        let request = |name, request_id| msg::DropCollectionRequest { name, request_id };
        self.scope.change_catalog(msg::DROP_COLLECTION, request).await.map(drop)
    }

    /// Creates an index, as in `doc! { "city": 1, "age": -1 }`. A field is `1`, `-1` or `"hashed"`.
    pub fn create_index(&self, keys: Document) -> CreateIndex {
        CreateIndex { scope: self.scope.clone(), keys, spec: msg::IndexSpec::default() }
    }

    /// Drops an index.
    pub async fn drop_index(&self, name: &str) -> Result<()> {
        let (name, change) = (name.into(), msg::DROP_INDEX);
        let request =
            |collection, request_id| msg::ChangeIndexRequest { collection, name, change, request_id, after: 0 };
        self.scope.change_catalog(msg::CHANGE_INDEX, request).await.map(drop)
    }

    /// Lists the indexes.
    pub async fn indexes(&self) -> Result<Vec<Index>> {
        let index = |msg::IndexInfo { spec, building, failed, .. }| Index {
            name: spec.name,
            fields: spec.fields.into_iter().map(|field| field.path).collect(),
            unique: spec.unique,
            ready: building.is_empty() && failed.is_empty(),
        };
        Ok(self.scope.indexes().await?.into_iter().map(index).collect())
    }
}

/// A new index. Await it for its name, which waits for the build. The build continues after a timeout.
#[must_use]
pub struct CreateIndex {
    scope: Scope,
    keys: Document,
    spec: msg::IndexSpec,
}

impl CreateIndex {
    setters! { spec:
        /// Names the index. The default is derived from its fields.
        name(name: &str) => name = name.into();
        /// Chooses a kind of index, such as `search`, `vectorSearch`, `text` or `2dsphere`.
        kind(kind: &str) => kind = kind.into();
        /// Sets the options of that kind, such as the definition of a search index.
        options(options: Document) => options = encode(options);
        /// Rejects duplicate keys.
        unique() => unique = true;
        /// Leaves out documents that have none of the fields.
        sparse() => sparse = true;
        /// Leaves out documents that do not match a filter.
        partial(filter: Document) => partial = encode(filter);
        /// Sets how strings compare.
        collation(collation: Document) => collation = encode(collation);
        /// Deletes documents when this many whole seconds have passed since the date in the field.
        expire_after(age: Duration) => expires = true, expire_after = age.as_secs();
    }

    async fn run(self) -> Result<String> {
        let Self { scope, keys, mut spec } = self;
        let client = scope.outside_transaction("catalog changes")?;
        let deadline = deadline_after(client.timeout);
        for (path, order) in keys {
            let (descending, hashed) = (order == Value::Int(-1), order.as_str() == Some("hashed"));
            if !descending && !hashed && order != Value::Int(1) {
                return Err(Error::new(Code::BAD_INDEX, format!("{path} must be 1, -1 or \"hashed\"")));
            }
            spec.fields.push(msg::IndexField { path, descending, hashed });
        }
        resolve(&mut client.attempts(), &scope.name, Some(client.request_id())).await?;
        let request = |collection, request_id| msg::CreateIndexRequest { collection, spec, request_id };
        let created: msg::IndexInfo = scope.change_catalog(msg::CREATE_INDEX, request).await?.single()?;
        let (name, mut polls) = (created.spec.name, 0);
        let (code, problem) = loop {
            match scope.indexes().await?.into_iter().find(|index| index.id == created.id) {
                None => break (Code::INDEX_NOT_FOUND, "it was dropped".into()),
                Some(index) if !index.failed.is_empty() => break (Code::DUPLICATE_VALUE, index.failed),
                Some(index) if index.building.is_empty() => return Ok(name),
                Some(_) if Instant::now() >= deadline => break (Code::TIMEOUT, "its build continues".into()),
                Some(_) => polls += 1,
            }
            sleep(4 * pause(polls)).await;
        };
        Err(Error::new(code, format!("the index {name} is not ready: {problem}")))
    }
}

awaitable!(CreateIndex => String);
