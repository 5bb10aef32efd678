//! The values of documents, and their canonical MessagePack encoding.

pub(crate) mod id;
mod plain;
mod scalars;
mod serialize;

pub use scalars::{DateTime, Decimal, Long, ObjectId, Uuid};
pub(crate) use serialize::{from_bytes, to_document, to_value};

/// An object whose fields keep their order. [`doc!`](crate::doc) builds one.
pub type Document = indexmap::IndexMap<String, Value>;

/// Any value that a document can hold.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
#[allow(missing_docs)]
pub enum Value {
    #[default]
    Null,
    Bool(bool),
    Int(i64),
    /// A small integer that is marked as 64-bit, like MongoDB's `NumberLong(5)`.
    Long(i32),
    Float(f64),
    Decimal(Decimal),
    String(String),
    Bytes(Vec<u8>),
    DateTime(DateTime),
    ObjectId(ObjectId),
    Uuid(Uuid),
    Array(Vec<Value>),
    Document(Document),
    /// A rarer BSON type, such as a regular expression, as its MessagePack extension code and payload.
    Extension(i8, Vec<u8>),
}

const DATE_TIME: i8 = -1;
const DECIMAL: i8 = 1;
const OBJECT_ID: i8 = 2;
pub(crate) const BINARY: i8 = 3;
/// The protocol reserves this code. It only carries [`Value::Long`] through serde.
const LONG: i8 = 4;
const BSON: i8 = 5;
const UUID_SUBTYPE: u8 = 4;

impl Value {
    /// The text of a string.
    pub fn as_str(&self) -> Option<&str> {
        if let Self::String(text) = self { Some(text) } else { None }
    }

    /// The value of an integer.
    pub fn as_i64(&self) -> Option<i64> {
        match *self {
            Self::Int(n) => Some(n),
            Self::Long(n) => Some(n.into()),
            _ => None,
        }
    }

    /// The code and payload of a value that MessagePack has no type for.
    fn to_extension(&self) -> Option<(i8, Vec<u8>)> {
        Some(match self {
            Self::Long(n) => (LONG, n.to_be_bytes().into()),
            Self::Decimal(decimal) => (DECIMAL, decimal.0.to_be_bytes().into()),
            Self::ObjectId(id) => (OBJECT_ID, id.0.into()),
            Self::Uuid(uuid) => (BINARY, [&[UUID_SUBTYPE][..], &uuid.0].concat()),
            Self::DateTime(DateTime(time)) => (
                DATE_TIME,
                [&time.timestamp_subsec_nanos().to_be_bytes()[..], &time.timestamp().to_be_bytes()].concat(),
            ),
            Self::Extension(code, payload) => (*code, payload.clone()),
            _ => return None,
        })
    }

    fn from_extension(code: i8, payload: Vec<u8>) -> Self {
        let known = || match (code, payload.as_slice()) {
            (LONG, bytes) => Some(Self::Long(i32::from_be_bytes(bytes.try_into().ok()?))),
            (DECIMAL, bytes) => Some(Decimal(u128::from_be_bytes(bytes.try_into().ok()?)).into()),
            (OBJECT_ID, bytes) => Some(ObjectId(bytes.try_into().ok()?).into()),
            (BINARY, [UUID_SUBTYPE, bytes @ ..]) => Some(Uuid(bytes.try_into().ok()?).into()),
            (DATE_TIME, bytes) => {
                let (nanos, seconds) = bytes.split_first_chunk()?;
                let seconds = i64::from_be_bytes(seconds.try_into().ok()?);
                chrono::DateTime::from_timestamp(seconds, u32::from_be_bytes(*nanos)).map(Self::from)
            }
            _ => None,
        };
        known().unwrap_or(Self::Extension(code, payload))
    }

    /// The one encoding that servers accept.
    pub(crate) fn to_bytes(&self) -> Box<[u8]> {
        let mut out = Vec::new();
        self.encode(&mut out).expect("writing to a Vec cannot fail");
        out.into()
    }

    fn encode(&self, out: &mut Vec<u8>) -> Result<(), rmp::encode::ValueWriteError> {
        use rmp::encode as write;
        match self {
            Self::Null => out.push(rmp::Marker::Null.into()),
            Self::Bool(b) => out.push(if *b { rmp::Marker::True } else { rmp::Marker::False }.into()),
            Self::Int(n) => _ = write::write_sint(out, *n)?,
            Self::Long(n) => write::write_i64(out, (*n).into())?,
            // There is one NaN, and adding zero removes the sign of a zero.
            Self::Float(f) => write::write_f64(out, if f.is_nan() { NAN } else { f + 0.0 })?,
            Self::String(text) => write::write_str(out, text)?,
            Self::Bytes(bytes) => write::write_bin(out, bytes)?,
            Self::Array(values) => {
                write::write_array_len(out, values.len() as u32)?;
                values.iter().try_for_each(|value| value.encode(out))?;
            }
            Self::Document(fields) => {
                write::write_map_len(out, fields.len() as u32)?;
                for (name, value) in fields {
                    write::write_str(out, name)?;
                    value.encode(out)?;
                }
            }
            other => {
                let (code, payload) = other.to_extension().expect("all other types are extensions");
                write::write_ext_meta(out, payload.len() as u32, code)?;
                out.extend(payload);
            }
        }
        Ok(())
    }
}

const NAN: f64 = f64::from_bits(0x7ff8 << 48);

/// Encodes a filter, an update or another argument.
pub(crate) fn encode(value: impl Into<Value>) -> Box<[u8]> {
    value.into().to_bytes()
}

macro_rules! conversions {
    ($($variant:ident: $($source:ty),+;)+) => {$($(
        impl From<$source> for Value {
            fn from(value: $source) -> Self {
                Self::$variant(value.into())
            }
        }
    )+)+};
}

conversions! {
    Bool: bool;
    Int: i16, i32, i64, u16, u32;
    Float: f32, f64;
    Decimal: Decimal;
    String: &str, String, &String;
    Bytes: &[u8], Vec<u8>;
    DateTime: DateTime, chrono::DateTime<chrono::Utc>, std::time::SystemTime;
    ObjectId: ObjectId;
    Uuid: Uuid, uuid::Uuid;
    Document: Document;
}

impl From<&Value> for Value {
    fn from(value: &Value) -> Self {
        value.clone()
    }
}

impl<T: Into<Value>> From<Vec<T>> for Value {
    fn from(values: Vec<T>) -> Self {
        Self::Array(values.into_iter().map(Into::into).collect())
    }
}

impl<T: Into<Value>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Into::into)
    }
}

/// Builds a [`Document`] from JSON-like syntax. A value is `null`, `{…}`, `[…]`, or an expression that
/// converts to a [`Value`].
///
/// ```
/// let minimum = 21;
/// let filter = impossibledb::doc! { "age": { "$gte": minimum }, "city": { "$in": ["Oslo", null] } };
/// ```
#[macro_export]
macro_rules! doc {
    (@value null) => { $crate::Value::Null };
    (@value { $($fields:tt)* }) => { $crate::Value::Document($crate::doc!($($fields)*)) };
    (@value [ $($values:tt)* ]) => { $crate::Value::Array($crate::doc!(@array [] $($values)*)) };
    (@value $value:expr) => { $crate::Value::from($value) };
    (@array [$($done:expr),*]) => { ::std::vec![$($done),*] };
    (@array [$($done:expr),*] $value:tt $(, $($rest:tt)*)?) => {
        $crate::doc!(@array [$($done,)* $crate::doc!(@value $value)] $($($rest)*)?)
    };
    (@array [$($done:expr),*] $value:expr $(, $($rest:tt)*)?) => {
        $crate::doc!(@array [$($done,)* $crate::Value::from($value)] $($($rest)*)?)
    };
    (@fields [$($done:expr),*]) => { $crate::Document::from([$($done),*]) };
    (@fields [$($done:expr),*] $name:tt: $value:tt $(, $($rest:tt)*)?) => {
        $crate::doc!(@fields [$($done,)* ($name.into(), $crate::doc!(@value $value))] $($($rest)*)?)
    };
    (@fields [$($done:expr),*] $name:tt: $value:expr $(, $($rest:tt)*)?) => {
        $crate::doc!(@fields [$($done,)* ($name.into(), $crate::Value::from($value))] $($($rest)*)?)
    };
    ($($name:tt: $($rest:tt)+)?) => { $crate::doc!(@fields [] $($name: $($rest)+)?) };
}
