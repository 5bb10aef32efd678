//! Stored documents, and the handling of their system fields.

use std::{fmt, ops::Deref, str::FromStr};

use serde::de::{self, DeserializeOwned, Deserializer, Visitor};

use crate::net::{codec, msg};
use crate::value::{self, from_bytes, id};
use crate::{Code, DateTime, Document, Error, Result, Value};

/// A point in the cluster's history. Its text form is the commit token of the HTTP API.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(pub u64);

impl Timestamp {
    /// The date, in milliseconds.
    pub fn date(self) -> DateTime {
        DateTime(chrono::DateTime::from_timestamp_millis((self.0 >> 16) as i64).unwrap_or_default())
    }
}

/// The end of the date's millisecond.
impl From<DateTime> for Timestamp {
    fn from(date: DateTime) -> Self {
        Self((date.0.timestamp_millis().clamp(0, (1 << 48) - 1) as u64) << 16 | 0xffff)
    }
}

/// The date, as a filter compares it with `_createdAt` or `_updatedAt`.
impl From<Timestamp> for Value {
    fn from(timestamp: Timestamp) -> Self {
        timestamp.date().into()
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for Timestamp {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        text.parse().map(Self).map_err(|_| Error::new(Code::BAD_REQUEST, format!("{text:?} is no timestamp")))
    }
}

/// The idempotency key of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestId {
    pub(crate) time: u64,
    pub(crate) random: [u8; 16],
}

impl RequestId {
    pub(crate) fn to_wire(self) -> msg::RequestID {
        msg::RequestID { time: self.time, random: self.random }
    }

    /// A document ID of 24 characters that sorts by time, and is the same for every retry.
    pub(crate) fn document_id(self) -> String {
        let bits = u128::from(self.time >> 16) << 72 | u128::from_be_bytes(self.random) >> 56;
        (0..24)
            .rev()
            .map(|i| char::from(b"0123456789abcdefghjkmnpqrstvwxyz"[(bits >> (5 * i)) as usize & 31]))
            .collect()
    }
}

/// One version of a document. It dereferences to its body.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Record<T> {
    /// The primary key.
    pub id: Value,
    /// Increases with every change.
    pub version: u64,
    /// The commit timestamp of the first version.
    pub created_at: Timestamp,
    /// The commit timestamp of this version.
    pub updated_at: Timestamp,
    /// The fields. They include a system field, such as `_id`, only if `T` is a struct that declares it.
    pub body: T,
}

impl<T> Deref for Record<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.body
    }
}

const SYSTEM_FIELDS: [&str; 4] = ["_id", "_version", "_createdAt", "_updatedAt"];

impl<T: DeserializeOwned> Record<T> {
    /// `projected` says that the body is the output of a projection, which includes the system fields.
    pub(crate) fn decode(stored: &msg::Document, projected: bool) -> Result<Self> {
        let mut id = id::decode(&stored.id)?;
        let (version, created_at, updated_at) =
            (stored.version, Timestamp(stored.created_at), Timestamp(stored.updated_at));
        let declared = declared_fields::<T>();
        let wanted = SYSTEM_FIELDS.map(|name| declared.is_none_or(|fields| fields.contains(&name)));
        let body = if stored.deleted {
            from_bytes(&Value::Null.to_bytes())
        } else if !wanted.contains(&true) && !has_system_name(&stored.body.0).unwrap_or(true) {
            from_bytes(&stored.body.0)
        } else {
            let mut fields: Document = from_bytes(&stored.body.0)?;
            id = fields.shift_remove("_id").unwrap_or(id);
            for name in &SYSTEM_FIELDS[1..] {
                if let Some((index, _, value)) = fields.shift_remove_full(*name).filter(|_| !projected) {
                    fields.shift_insert(index, format!("${name}"), value);
                }
            }
            let values = [id.clone(), (version as i64).into(), created_at.date().into(), updated_at.date().into()];
            let mut system: Document = SYSTEM_FIELDS.map(String::from).into_iter().zip(values).collect();
            let declared = declared.map_or_else(|| flattened_system_fields::<T>(&fields, &system), Vec::from);
            system.retain(|name, _| declared.contains(&name.as_str()));
            fields.extend(system);
            from_bytes(&value::encode(fields))
        };
        let body =
            body.map_err(|error| Error::new(error.code(), format!("document {id:?}: {}", error.status.message)))?;
        Ok(Self { id, version, created_at, updated_at, body })
    }
}

fn has_system_name(mut body: &[u8]) -> Option<bool> {
    for _ in 0..rmp::decode::read_map_len(&mut body).ok()? {
        let length = rmp::decode::read_str_len(&mut body).ok()?;
        let name = body.split_off(..length as usize)?;
        if SYSTEM_FIELDS.iter().any(|field| field.as_bytes() == name) {
            return Some(true);
        }
        codec::skip(&mut body)?;
    }
    Some(false)
}

/// The system fields that a struct with `#[serde(flatten)]` declares. Serde does not list its fields, but it
/// rejects a duplicate of one, whereas a flattened map takes any name.
fn flattened_system_fields<T: DeserializeOwned>(body: &Document, system: &Document) -> Vec<&'static str> {
    let mut declared = Vec::new();
    loop {
        let unknown = || SYSTEM_FIELDS.into_iter().filter(|name| !declared.contains(name));
        let duplicates = unknown().filter_map(|name| system.get_key_value(name));
        let entries: Vec<_> = system.iter().chain(duplicates).chain(body).collect();
        let mut bytes = Vec::new();
        _ = rmp::encode::write_map_len(&mut bytes, entries.len() as u32);
        for (name, value) in entries {
            bytes.extend(value::encode(name));
            bytes.extend(value.to_bytes());
        }
        let problem = from_bytes::<T>(&bytes).err().map(|error| error.status.message);
        match unknown().find(|name| problem == Some(format!("duplicate field `{name}`"))) {
            Some(name) => declared.push(name),
            None => return declared,
        }
    }
}

/// The names of the fields of `T`, if it is a struct or an optional one. `None`: it has flattened fields.
fn declared_fields<T: DeserializeOwned>() -> Option<&'static [&'static str]> {
    struct Probe<'a>(&'a mut Option<&'static [&'static str]>);

    impl<'de> Deserializer<'de> for Probe<'_> {
        type Error = de::value::Error;

        fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Self::Error> {
            Err(de::Error::custom(""))
        }

        fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
            visitor.visit_some(self)
        }

        fn deserialize_struct<V>(self, _: &str, fields: &'static [&str], visitor: V) -> Result<V::Value, Self::Error>
        where
            V: Visitor<'de>,
        {
            *self.0 = Some(fields);
            self.deserialize_any(visitor)
        }

        fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
            if (&visitor as &dyn de::Expected).to_string().starts_with("struct ") {
                *self.0 = None;
            }
            self.deserialize_any(visitor)
        }

        serde::forward_to_deserialize_any! {
            bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf unit unit_struct
            newtype_struct seq tuple tuple_struct enum identifier ignored_any
        }
    }

    let mut fields: Option<&[&str]> = Some(&[]);
    _ = T::deserialize(Probe(&mut fields));
    fields
}

/// Removes the system fields from a document to write, and returns its `_id` if it has one.
pub(crate) fn split_system_fields(fields: &mut Document) -> Result<Option<Value>> {
    for name in &SYSTEM_FIELDS[1..] {
        let looks_read = match fields.shift_remove(*name) {
            None | Some(Value::Null | Value::Int(_) | Value::Long(_) | Value::DateTime(_)) => true,
            Some(other) => other.as_str().is_some_and(|text| text.parse::<DateTime>().is_ok()),
        };
        if !looks_read {
            return Err(Error::new(Code::BAD_DOCUMENT, format!("{name} is a system field (name your own ${name})")));
        }
        if let Some((index, _, value)) = fields.shift_remove_full(&format!("${name}")) {
            fields.shift_insert(index, (*name).to_owned(), value);
        }
    }
    Ok(fields.shift_remove("_id").filter(|id| *id != Value::Null && id.as_str() != Some("")))
}
