//! Stores fields of `chrono` and `uuid` as dates and UUIDs: `#[serde(with = "impossibledb::native")]`.
//!
//! Without the attribute they are strings and bytes, which a filter with a date or a UUID does not match. A field
//! reads all these forms, with or without it.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::{DateTime, Value};

/// A `chrono::DateTime<Utc>`, a `uuid::Uuid`, or an `Option` or `Vec` of one.
pub trait Native: Clone + Into<Value> {
    /// Returns `None` for a value of another type.
    fn from_value(value: Value) -> Option<Self>;
}

/// Writes a field.
pub fn serialize<S: Serializer>(field: &impl Native, serializer: S) -> Result<S::Ok, S::Error> {
    field.clone().into().serialize(serializer)
}

/// Reads a field.
pub fn deserialize<'de, T: Native, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    let invalid = || de::Error::custom(format!("invalid type, expected {}", std::any::type_name::<T>()));
    T::from_value(Value::deserialize(deserializer)?).ok_or_else(invalid)
}

impl Native for chrono::DateTime<chrono::Utc> {
    fn from_value(value: Value) -> Option<Self> {
        match value {
            Value::DateTime(DateTime(time)) => Some(time),
            other => other.as_str()?.parse().ok(),
        }
    }
}

impl Native for uuid::Uuid {
    fn from_value(value: Value) -> Option<Self> {
        match value {
            Value::Uuid(uuid) => Some(Self::from_bytes(uuid.0)),
            Value::Bytes(bytes) => Self::from_slice(&bytes).ok(),
            other => other.as_str()?.parse().ok(),
        }
    }
}

impl<T: Native> Native for Option<T> {
    fn from_value(value: Value) -> Option<Self> {
        if value == Value::Null { Some(None) } else { T::from_value(value).map(Some) }
    }
}

impl<T: Native> Native for Vec<T> {
    fn from_value(value: Value) -> Option<Self> {
        let Value::Array(values) = value else { return None };
        values.into_iter().map(T::from_value).collect()
    }
}
