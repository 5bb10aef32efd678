//! Encryption of values and documents (docs/field-encryption.md).

mod cipher;
mod vault;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use indexmap::IndexMap;
use serde::{Serialize, de::DeserializeOwned};

use crate::value::{BINARY, encode, from_bytes, to_document};
use crate::{Client, Code, Collection, Document, Error, Result, Value};
use cipher::{DataKey, key_id_of};
pub use vault::MasterKey;

const SUBTYPE: u8 = 0xec;

/// How a field is encrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EncryptionMode {
    /// Equal values of one key and field have the same ciphertext, so equality filters and unique indexes work.
    Deterministic,
    /// Each ciphertext is different.
    Randomized,
}

/// Encrypts and decrypts values with the data keys of one key vault. Clones share its cache of keys.
#[derive(Clone)]
pub struct FieldEncryption {
    vault: Collection,
    master_keys: Vec<MasterKey>,
    cache_ttl: Duration,
    cache: Arc<Mutex<IndexMap<String, Arc<vault::CacheEntry>>>>,
}

impl Client {
    /// Field encryption with the key vault `keyvault`, and a master key that wraps and unwraps its data keys.
    pub fn field_encryption(&self, master_key: MasterKey) -> FieldEncryption {
        let (vault, cache_ttl) = (self.collection("keyvault"), Duration::from_secs(60));
        FieldEncryption { vault, master_keys: vec![master_key], cache_ttl, cache: Arc::default() }
    }
}

impl FieldEncryption {
    /// Uses another key vault.
    pub fn with_vault(self, name: &str) -> Self {
        Self { vault: self.vault.scope.client.collection(name), cache: Arc::default(), ..self }
    }

    /// Adds a master key that only unwraps data keys, for a rotation.
    pub fn with_master_key(mut self, master_key: MasterKey) -> Self {
        self.master_keys.push(master_key);
        self
    }

    /// Sets how long a data key is used without reading it again, also if it was deleted. The default is a minute.
    pub fn with_cache_ttl(self, cache_ttl: Duration) -> Self {
        Self { cache_ttl, ..self }
    }

    /// Returns a randomized ciphertext. It creates the data key if necessary.
    pub async fn encrypt(&self, key_name: &str, value: impl Into<Value>) -> Result<Value> {
        Ok(seal(&*self.key("_id", key_name, true).await?, value.into(), None))
    }

    /// Returns the ciphertext of a value in the field with this path. It creates the data key if necessary.
    pub async fn encrypt_deterministic(&self, key_name: &str, field: &str, value: impl Into<Value>) -> Result<Value> {
        Ok(seal(&*self.key("_id", key_name, true).await?, value.into(), Some(field)))
    }

    /// Like `encrypt_deterministic`, for an equality filter. It never creates a key.
    pub async fn filter_value(&self, key_name: &str, field: &str, value: impl Into<Value>) -> Result<Value> {
        Ok(seal(&*self.key("_id", key_name, false).await?, value.into(), Some(field)))
    }

    /// Returns a document with those of the fields encrypted that it has. It creates the data key if necessary.
    ///
    /// Fields are dotted paths. A path through an array applies to all elements.
    pub async fn encrypt_document(
        &self,
        key_name: &str,
        fields: &[(&str, EncryptionMode)],
        document: &impl Serialize,
    ) -> Result<Document> {
        // A path with an empty name, an array position or an operator would encrypt nothing.
        let is_bad = |name: &str| name.starts_with('$') || name.bytes().all(|byte| byte.is_ascii_digit());
        if let Some((path, _)) = fields.iter().find(|(path, _)| path.split('.').any(is_bad)) {
            return Err(Error::new(Code::BAD_REQUEST, format!("field {path:?}: want a path without array positions")));
        }
        let mut document = to_document(document)?;
        let key = self.key("_id", key_name, true).await?;
        document.iter_mut().for_each(|(name, value)| seal_fields(&key, fields, value, name));
        Ok(document)
    }

    /// Returns the value of a ciphertext.
    pub async fn decrypt(&self, ciphertext: &Value) -> Result<Value> {
        let sealed =
            sealed(ciphertext).ok_or_else(|| Error::new(Code::BAD_CIPHERTEXT, "the value is not encrypted"))?;
        let key = self.key("keyId", &key_id_of(sealed)?, false).await?;
        from_bytes(&key.open(sealed)?)
    }

    /// Decrypts all ciphertexts of a document, and converts it to a `T`.
    pub async fn decrypt_document<T: DeserializeOwned>(&self, mut document: Document) -> Result<T> {
        let mut pending: Vec<&mut Value> = document.values_mut().collect();
        while let Some(value) = pending.pop() {
            match value {
                Value::Document(fields) => pending.extend(fields.values_mut()),
                Value::Array(values) => pending.extend(values),
                other if sealed(other).is_some() => *other = self.decrypt(other).await?,
                _ => {}
            }
        }
        from_bytes(&encode(document))
    }
}

/// The bytes of a ciphertext, or `None` for another value.
fn sealed(value: &Value) -> Option<&[u8]> {
    if let Value::Extension(BINARY, payload) = value { payload.strip_prefix(&[SUBTYPE]) } else { None }
}

/// Encrypts a value, deterministically if there is a field.
fn seal(key: &DataKey, mut value: Value, field: Option<&str>) -> Value {
    let sealed = match field {
        None => key.seal_randomized(&value.to_bytes()),
        Some(field) => {
            normalize(&mut value);
            key.seal_deterministic(field, &value.to_bytes())
        }
    };
    Value::Extension(BINARY, [&[SUBTYPE], &sealed[..]].concat())
}

fn seal_fields(key: &DataKey, fields: &[(&str, EncryptionMode)], value: &mut Value, path: &str) {
    if let Some((_, mode)) = fields.iter().find(|(field, _)| *field == path) {
        *value = seal(key, std::mem::take(value), (*mode == EncryptionMode::Deterministic).then_some(path));
    } else if let Value::Document(inner) = value {
        inner.iter_mut().for_each(|(name, value)| seal_fields(key, fields, value, &format!("{path}.{name}")));
    } else if let Value::Array(values) = value {
        values.iter_mut().for_each(|value| seal_fields(key, fields, value, path));
    }
}

/// Gives equal values one encoding: whole numbers as the shortest integer, and fields in order of their UTF-8.
fn normalize(value: &mut Value) {
    const INTEGERS: std::ops::Range<f64> = i64::MIN as f64..-(i64::MIN as f64);
    match value {
        Value::Long(n) => *value = Value::Int((*n).into()),
        Value::Float(f) if f.fract() == 0.0 && INTEGERS.contains(f) => *value = Value::Int(*f as i64),
        Value::Array(values) => values.iter_mut().for_each(normalize),
        Value::Document(fields) => {
            fields.sort_unstable_keys();
            fields.values_mut().for_each(normalize);
        }
        _ => {}
    }
}
