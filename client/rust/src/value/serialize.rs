//! Conversions between values and the caller's types, through serde and MessagePack.

use std::{cell::Cell, fmt};

use serde::de::{self, DeserializeOwned, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::plain;
use crate::{Code, Document, Error, Result, Value};

/// Above the servers' limit of 100 levels, and low enough for the stack of a task.
const MAX_DEPTH: usize = 128;

thread_local! {
    /// Set during `from_bytes`. Serde buffers flattened fields, and then calls every format human-readable.
    static DECODING: Cell<bool> = const { Cell::new(false) };
}

pub(crate) fn from_bytes<T: DeserializeOwned>(bytes: &[u8]) -> Result<T> {
    let is_mismatch = |result: &Result<T>, found: &str| {
        result.as_ref().is_err_and(|error| error.status.message.starts_with(&format!("invalid type: {found}")))
    };
    let mut result = decode(bytes, false);
    if is_mismatch(&result, "newtype struct") {
        result = plain::with_plain_forms(bytes, |bytes| decode(bytes, false)).unwrap_or(result);
    }
    // A `uuid::Uuid` accepts a string only from a human-readable format.
    if is_mismatch(&result, "string") {
        result = plain::with_plain_forms(bytes, |bytes| decode(bytes, true)).unwrap_or(result);
    }
    result
}

fn decode<T: DeserializeOwned>(bytes: &[u8], human_readable: bool) -> Result<T> {
    let mut deserializer = rmp_serde::Deserializer::from_read_ref(bytes);
    deserializer.set_max_depth(MAX_DEPTH);
    let outer = DECODING.replace(true);
    let result = if human_readable {
        T::deserialize(&mut deserializer.with_human_readable())
    } else {
        T::deserialize(&mut deserializer)
    };
    DECODING.set(outer);
    result.map_err(|error| Error::new(Code::BAD_DOCUMENT, error))
}

/// The encoding that `rmp_serde` writes is not canonical, so a document passes through [`Value`].
pub(crate) fn to_document(value: &impl Serialize) -> Result<Document> {
    convert(value)
}

pub(crate) fn to_value(value: &impl Serialize) -> Result<Value> {
    convert(value)
}

fn convert<T: DeserializeOwned>(value: &impl Serialize) -> Result<T> {
    from_bytes(&rmp_serde::to_vec_named(value).map_err(|error| Error::new(Code::BAD_DOCUMENT, error))?)
}

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let text = serializer.is_human_readable();
        match self {
            Self::Null => serializer.serialize_unit(),
            Self::Bool(b) => serializer.serialize_bool(*b),
            Self::Int(n) => serializer.serialize_i64(*n),
            Self::Float(f) => serializer.serialize_f64(*f),
            Self::String(string) => serializer.serialize_str(string),
            Self::Bytes(bytes) => serializer.serialize_bytes(bytes),
            Self::Array(values) => values.serialize(serializer),
            Self::Document(fields) => fields.serialize(serializer),
            Self::Long(n) if text => serializer.serialize_i32(*n),
            Self::Decimal(decimal) if text => serializer.collect_str(decimal),
            Self::DateTime(time) if text => serializer.collect_str(time),
            Self::ObjectId(id) if text => serializer.collect_str(id),
            Self::Uuid(uuid) if text => serializer.collect_str(uuid),
            other => {
                let (code, payload) = other.to_extension().expect("all other types are extensions");
                serializer.serialize_newtype_struct(rmp_serde::MSGPACK_EXT_STRUCT_NAME, &(code, Self::Bytes(payload)))
            }
        }
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let binary = !deserializer.is_human_readable() || DECODING.get();
        deserializer.deserialize_any(ValueVisitor { binary })
    }
}

struct ValueVisitor {
    /// In MessagePack, the width of an integer is part of its type.
    binary: bool,
}

macro_rules! visit {
    ($($method:ident($source:ty)),+) => {$(
        fn $method<E: de::Error>(self, value: $source) -> Result<Value, E> {
            Ok(value.into())
        }
    )+};
}

impl<'de> Visitor<'de> for ValueVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value of a document")
    }

    visit!(visit_bool(bool), visit_i16(i16), visit_i32(i32), visit_f64(f64), visit_str(&str), visit_bytes(&[u8]));

    fn visit_borrowed_str<E: de::Error>(self, text: &'de str) -> Result<Value, E> {
        Ok(plain::original(text.as_bytes()).unwrap_or_else(|| text.into()))
    }

    fn visit_borrowed_bytes<E: de::Error>(self, bytes: &'de [u8]) -> Result<Value, E> {
        Ok(plain::original(bytes).unwrap_or_else(|| bytes.into()))
    }

    fn visit_i8<E: de::Error>(self, n: i8) -> Result<Value, E> {
        Ok(Value::Int(n.into()))
    }

    fn visit_i64<E: de::Error>(self, n: i64) -> Result<Value, E> {
        Ok(i32::try_from(n).ok().filter(|_| self.binary).map_or(Value::Int(n), Value::Long))
    }

    fn visit_u64<E: de::Error>(self, n: u64) -> Result<Value, E> {
        i64::try_from(n).map(Value::Int).map_err(|_| E::custom(format!("{n} exceeds a signed 64-bit integer")))
    }

    fn visit_unit<E: de::Error>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, values: A) -> Result<Value, A::Error> {
        Vec::deserialize(de::value::SeqAccessDeserializer::new(values)).map(Value::Array)
    }

    fn visit_map<A: MapAccess<'de>>(self, fields: A) -> Result<Value, A::Error> {
        Document::deserialize(de::value::MapAccessDeserializer::new(fields)).map(Value::Document)
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, extension: D) -> Result<Value, D::Error> {
        match Deserialize::deserialize(extension)? {
            (code, Value::Bytes(payload)) => Ok(Value::from_extension(code, payload)),
            _ => Err(de::Error::custom("expected a MessagePack extension")),
        }
    }
}
