//! Data keys: their documents in the key vault, their wrapping, and their cache.

use std::{fmt::Display, future::ready, sync::Arc, time::Instant};

use futures_util::{FutureExt, TryFutureExt, future::BoxFuture};
use tokio::sync::OnceCell;

use super::FieldEncryption;
use super::cipher::{DataKey, KEY_SIZE};
use crate::net::{lock, msg, random};
use crate::{Code, Cursor, Document, Error, Record, Result, Value, doc, value::encode};

const VAULT_POLICY: &str = "keyVault";
const MAX_CACHED_KEYS: usize = 10_000;

type Transform = Arc<dyn Fn(Vec<u8>) -> BoxFuture<'static, Result<Vec<u8>, String>> + Send + Sync>;

/// Wraps and unwraps data keys.
#[derive(Clone)]
pub struct MasterKey {
    id: String,
    wrap: Transform,
    unwrap: Transform,
}

impl MasterKey {
    /// A master key in a KMS. The ID is stored with each data key, and selects the master key that unwraps it.
    pub fn new<W, U, E: Display + 'static>(
        id: &str,
        wrap: impl Fn(Vec<u8>) -> W + Send + Sync + 'static,
        unwrap: impl Fn(Vec<u8>) -> U + Send + Sync + 'static,
    ) -> Self
    where
        W: Future<Output = Result<Vec<u8>, E>> + Send + 'static,
        U: Future<Output = Result<Vec<u8>, E>> + Send + 'static,
    {
        Self {
            id: id.into(),
            wrap: Arc::new(move |material| wrap(material).map_err(|error| error.to_string()).boxed()),
            unwrap: Arc::new(move |wrapped| unwrap(wrapped).map_err(|error| error.to_string()).boxed()),
        }
    }

    /// The master key of 32 random bytes.
    pub fn local(secret: &[u8; KEY_SIZE]) -> Self {
        let (sealer, opener) = (DataKey::derive("", secret), DataKey::derive("", secret));
        Self::new(
            &format!("local:{}", sealer.id()),
            move |material| ready(Ok(sealer.seal_randomized(&material))),
            move |wrapped| ready(opener.open(&wrapped)),
        )
    }
}

/// It exists while its key is loaded, so callers share the load, and `delete_key` discards it.
pub(super) struct CacheEntry {
    created: Instant,
    key: OnceCell<Arc<DataKey>>,
}

impl FieldEncryption {
    /// Creates the key vault and its index, unless they exist. It needs the manage permission.
    pub async fn create_vault(&self) -> Result<()> {
        let policy = msg::PolicyChange { kind: VAULT_POLICY.into(), body: encode(doc! {}), ..Default::default() };
        let action = msg::ALTER_CREATE;
        let request = |name, request_id| msg::AlterRequest { name, action, request_id, policy, ..Default::default() };
        self.vault.scope.change_catalog(msg::ALTER, request).await?;
        self.vault.create_index(doc! { "keyId": 1 }).await.map(drop)
    }

    /// Creates a data key, unless one has the name. Encryption does this at a name's first use.
    pub async fn create_key(&self, name: &str) -> Result<()> {
        if self.vault.get(name).await?.is_some() {
            return Ok(());
        }
        // An ordinary collection would keep the key in its history and in backups.
        if !self.is_vault().await? {
            let problem = format!("{} is not a key vault (call create_vault)", self.vault.scope.name);
            return Err(Error::new(Code::BAD_COLLECTION, problem));
        }
        let fields = self.wrap(name, [random(), random()].concat()).await?;
        match self.vault.insert(name, &fields).await {
            Err(error) if error.code() == Code::ALREADY_EXISTS => Ok(()), // another client was first
            result => result.map(drop),
        }
    }

    /// The documents of the data keys. Their IDs are the names.
    pub async fn keys(&self) -> Result<Cursor<Record<Document>>> {
        self.vault.find(doc! {}).await
    }

    /// Makes all values of a data key unreadable: here at once, and for other clients when their caches expire.
    pub async fn delete_key(&self, name: &str) -> Result<()> {
        let deleted = self.vault.delete(name).await;
        lock(&self.cache).clear();
        deleted.map(drop).map_err(|error| self.key_error(error, name))
    }

    /// Wraps all data keys with the first master key, and returns how many it has changed. It can be repeated.
    pub async fn rewrap_keys(&self) -> Result<u64> {
        let mut keys = self.vault.find(doc! { "masterKey": { "$ne": &self.master_keys[0].id } }).await?;
        let mut changed = 0;
        while let Some(old) = keys.try_next().await? {
            let name = old.id.as_str().unwrap_or_default();
            let new = self.wrap(name, self.unwrap(name, &old.body).await?).await?;
            // The filter skips a key that was deleted or replaced meanwhile.
            let same = self.vault.find(doc! { "_id": name, "keyId": &new["keyId"] });
            changed += same.update(doc! { "$set": new }).await?.modified;
        }
        Ok(changed)
    }

    /// The key whose field `by` has the value.
    pub(super) async fn key(&self, by: &'static str, value: &str, create: bool) -> Result<Arc<DataKey>> {
        let load = || async {
            if create {
                self.create_key(value).await?;
            }
            let found = self.vault.find(doc! { by: value }).first().await;
            let found = found.map_err(|error| self.key_error(error, value))?.ok_or_else(|| self.missing(value))?;
            let name = found.id.as_str().unwrap_or_default();
            Ok(Arc::new(DataKey::derive(name, &self.unwrap(name, &found.body).await?)))
        };
        self.cache_entry(format!("{by}:{value}")).key.get_or_try_init(load).await.cloned()
    }

    fn cache_entry(&self, label: String) -> Arc<CacheEntry> {
        let mut cache = lock(&self.cache);
        if let Some(entry) = cache.get(&label).filter(|entry| entry.created.elapsed() < self.cache_ttl) {
            return entry.clone();
        }
        if cache.len() >= MAX_CACHED_KEYS {
            cache.swap_remove_index(u128::from_le_bytes(random()) as usize % MAX_CACHED_KEYS);
        }
        let entry = Arc::new(CacheEntry { created: Instant::now(), key: OnceCell::new() });
        cache.insert(label, entry.clone());
        entry
    }

    async fn is_vault(&self) -> Result<bool> {
        let scope = &self.vault.scope;
        let request = msg::DescribeRequest { name: scope.name.to_string(), policies: true, ..Default::default() };
        let reply: msg::DescribeReply = match scope.client.read(msg::DESCRIBE, &request).await {
            Err(error) if error.code() == Code::COLLECTION_NOT_FOUND => return Ok(false),
            response => response?.single()?,
        };
        Ok(reply.descriptors.iter().flat_map(|found| &found.policies).any(|policy| policy.kind == VAULT_POLICY))
    }

    fn key_error(&self, error: Error, label: &str) -> Error {
        if matches!(error.code(), Code::NOT_FOUND | Code::COLLECTION_NOT_FOUND) { self.missing(label) } else { error }
    }

    fn missing(&self, label: &str) -> Error {
        let problem = format!("{} has no data key {label} (it may have been deleted)", self.vault.scope.name);
        Error::new(Code::DATA_KEY_NOT_FOUND, problem)
    }

    async fn wrap(&self, name: &str, material: Vec<u8>) -> Result<Document> {
        let (master, key_id) = (&self.master_keys[0], DataKey::derive(name, &material).id());
        let wrapped = (master.wrap)(material).await.map_err(|cause| failure(&master.id, "wrap", name, &cause))?;
        let fields = doc! { "keyId": key_id, "masterKey": &master.id, "wrappedKey": wrapped };
        self.unwrap(name, &fields).await?; // storing a key that cannot be unwrapped would lose its data
        Ok(fields)
    }

    async fn unwrap(&self, name: &str, fields: &Document) -> Result<Vec<u8>> {
        let text = |field: &str| fields.get(field).and_then(Value::as_str).unwrap_or_default();
        let fail = |cause: &str| failure(text("masterKey"), "unwrap", name, cause);
        let master = self.master_keys.iter().find(|master| master.id == text("masterKey"));
        let (Some(master), Some(Value::Bytes(wrapped))) = (master, fields.get("wrappedKey")) else {
            return Err(fail("it is not configured"));
        };
        let material = (master.unwrap)(wrapped.clone()).await.map_err(|cause| fail(&cause))?;
        if DataKey::derive(name, &material).id() != text("keyId") {
            return Err(fail("the result is another key"));
        }
        Ok(material)
    }
}

fn failure(master: &str, action: &str, name: &str, cause: &str) -> Error {
    Error::new(Code::BAD_MASTER_KEY, format!("the master key {master} cannot {action} the data key {name}: {cause}"))
}
