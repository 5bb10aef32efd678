use std::{ops::Range, rc::Rc};

/// A database value in MessagePack. It is decoded on demand, so what a plugin passes on keeps its exact
/// type. Clones and parts share their bytes. The default is null.
#[derive(Clone, Debug, Default)]
pub struct Value {
    buffer: Rc<[u8]>,
    range: Range<usize>,
}

/// The type of a [`Value`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Null,
    Bool,
    Int,
    Float,
    String,
    Bytes,
    Array,
    Object,
    /// A time, decimal, object ID, and so on.
    Other,
}

fn big_endian(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |n, &b| n << 8 | u64::from(b))
}

/// Returns the kind, the size of the header, and the number of bytes, elements or fields that follow.
#[inline(always)]
fn head(bytes: &[u8]) -> (Kind, usize, usize) {
    match bytes.first() {
        Some(&b @ 0xa0..=0xbf) => (Kind::String, 1, usize::from(b & 31)), // most field names
        _ => any_head(bytes),
    }
}

fn any_head(bytes: &[u8]) -> (Kind, usize, usize) {
    let sized = |kind, width: usize, more| (kind, 1 + width, big_endian(&bytes[1..=width]) as usize + more);
    let Some(&b) = bytes.first() else { return (Kind::Null, 0, 0) };
    match b {
        0x00..=0x7f | 0xe0..=0xff => (Kind::Int, 1, 0),
        0x80..=0x8f => (Kind::Object, 1, usize::from(b & 15)),
        0x90..=0x9f => (Kind::Array, 1, usize::from(b & 15)),
        0xa0..=0xbf => (Kind::String, 1, usize::from(b & 31)),
        0xc0 | 0xc1 => (Kind::Null, 1, 0),
        0xc2 | 0xc3 => (Kind::Bool, 1, 0),
        0xc4..=0xc6 => sized(Kind::Bytes, 1 << (b - 0xc4), 0),
        0xc7..=0xc9 => sized(Kind::Other, 1 << (b - 0xc7), 1),
        0xca | 0xcb => (Kind::Float, 1, 4 << (b - 0xca)),
        0xcc..=0xd3 => (Kind::Int, 1, 1 << (b & 3)),
        0xd4..=0xd8 => (Kind::Other, 1, 1 + (1 << (b - 0xd4))),
        0xd9..=0xdb => sized(Kind::String, 1 << (b - 0xd9), 0),
        0xdc | 0xdd => sized(Kind::Array, 2 << (b - 0xdc), 0),
        0xde | 0xdf => sized(Kind::Object, 2 << (b - 0xde), 0),
    }
}

/// Returns the size of the first value.
fn size(bytes: &[u8]) -> usize {
    let (mut end, mut left) = (0, 1);
    while left > 0 {
        let (kind, header, n) = head(&bytes[end..]);
        match kind {
            Kind::Array => left += n,
            Kind::Object => left += 2 * n,
            _ => end += n,
        }
        (end, left) = (end + header, left - 1);
    }
    end
}

impl Value {
    /// Wraps one MessagePack value.
    pub fn from_msgpack(bytes: &[u8]) -> Self {
        Self { buffer: bytes.into(), range: 0..bytes.len() }
    }

    /// Makes a value with one allocation.
    pub(crate) fn filled(length: usize, fill: impl FnOnce(&mut [u8])) -> Self {
        let mut buffer: Rc<[u8]> = std::iter::repeat_n(0, length).collect();
        fill(Rc::get_mut(&mut buffer).expect("the buffer is new"));
        Self { buffer, range: 0..length }
    }

    pub fn as_msgpack(&self) -> &[u8] {
        if self.range.is_empty() { &[0xc0] } else { &self.buffer[self.range.clone()] }
    }

    /// Writes the widest header. The database shortens it.
    fn with_head(tag: u8, n: usize, rest: &[u8]) -> Self {
        Self::filled(5 + rest.len(), |bytes| {
            bytes[0] = tag;
            bytes[1..5].copy_from_slice(&(n as u32).to_be_bytes());
            bytes[5..].copy_from_slice(rest);
        })
    }

    pub fn array(items: impl IntoIterator<Item = impl Into<Value>>) -> Self {
        let mut bytes = Vec::new();
        let n = items.into_iter().map(|item| bytes.extend_from_slice(item.into().as_msgpack())).count();
        Self::with_head(0xdd, n, &bytes)
    }

    /// Makes an object with its fields in the given order. See also [`object!`](crate::object).
    pub fn object(fields: impl IntoIterator<Item = (impl Into<Value>, Value)>) -> Self {
        let (mut bytes, mut n) = (Vec::new(), 0);
        for (name, value) in fields {
            bytes.extend_from_slice(name.into().as_msgpack());
            bytes.extend_from_slice(value.as_msgpack());
            n += 1;
        }
        Self::with_head(0xdf, n, &bytes)
    }

    /// Makes a timestamp from milliseconds since 1970.
    pub fn time(millis: i64) -> Self {
        let nanos = millis.rem_euclid(1000) as u32 * 1_000_000;
        let seconds = millis.div_euclid(1000);
        Self::from_msgpack(&[&[0xc7, 12, 0xff][..], &nanos.to_be_bytes(), &seconds.to_be_bytes()].concat())
    }

    fn payload(&self, want: Kind) -> Option<&[u8]> {
        let bytes = self.as_msgpack();
        let (kind, header, n) = head(bytes);
        (kind == want).then(|| &bytes[header..header + n])
    }

    fn children(&self, want: Kind) -> impl Iterator<Item = Value> + use<'_> {
        let (kind, header, _) = head(self.as_msgpack());
        let mut at = if kind == want { self.range.start + header } else { self.range.end };
        std::iter::from_fn(move || {
            let start = at;
            at += size(&self.buffer[at..self.range.end]);
            (at > start).then(|| Value { buffer: self.buffer.clone(), range: start..at })
        })
    }

    pub fn kind(&self) -> Kind {
        head(self.as_msgpack()).0
    }

    /// Reports whether the value is null or missing.
    pub fn is_null(&self) -> bool {
        self.kind() == Kind::Null
    }

    pub fn as_bool(&self) -> Option<bool> {
        self.payload(Kind::Bool).map(|_| self.as_msgpack()[0] == 0xc3)
    }

    pub fn as_i64(&self) -> Option<i64> {
        let (bytes, tag) = (self.payload(Kind::Int)?, self.as_msgpack()[0]);
        let shift = 64 - 8 * bytes.len();
        Some(match tag {
            0xcc..=0xcf => big_endian(bytes) as i64,
            0xd0..=0xd3 => (big_endian(bytes) << shift) as i64 >> shift,
            _ => i64::from(tag as i8),
        })
    }

    /// Returns a float or an integer.
    pub fn as_f64(&self) -> Option<f64> {
        let float = self.payload(Kind::Float).map(|bytes| f64::from_bits(big_endian(bytes)));
        float.or_else(|| Some(self.as_i64()? as f64))
    }

    pub fn as_str(&self) -> Option<&str> {
        std::str::from_utf8(self.payload(Kind::String)?).ok()
    }

    pub fn as_bytes(&self) -> Option<&[u8]> {
        self.payload(Kind::Bytes)
    }

    /// Returns a timestamp as milliseconds since 1970.
    pub fn as_millis(&self) -> Option<i64> {
        let bytes = self.payload(Kind::Other).filter(|bytes| bytes.len() == 13 && bytes[0] == 0xff)?;
        Some(big_endian(&bytes[5..]) as i64 * 1000 + big_endian(&bytes[1..5]) as i64 / 1_000_000)
    }

    /// Returns the elements of an array. Other values have none.
    pub fn items(&self) -> impl Iterator<Item = Value> {
        self.children(Kind::Array)
    }

    /// Returns an element of an array, or null.
    pub fn at(&self, index: usize) -> Value {
        self.items().nth(index).unwrap_or_default()
    }

    /// Returns the names and values of an object's fields. Other values have none.
    pub fn fields(&self) -> impl Iterator<Item = (Value, Value)> {
        let mut children = self.children(Kind::Object);
        std::iter::from_fn(move || children.next().zip(children.next()))
    }

    /// Returns a field of an object, or null.
    pub fn get(&self, name: &str) -> Value {
        Value { buffer: self.buffer.clone(), range: self.find(name).unwrap_or_default() }
    }

    /// Returns an object with one field replaced or appended. Other values count as empty objects.
    pub fn with(&self, name: &str, value: impl Into<Value>) -> Value {
        let (kind, header, n) = head(self.as_msgpack());
        let (fields, n) = if kind == Kind::Object { (&self.as_msgpack()[header..], n) } else { (&[][..], 0) };
        let value = value.into();
        match self.find(name) {
            Some(old) => {
                let (before, after) = (self.range.start + header..old.start, old.end..self.range.end);
                Self::with_head(0xdf, n, &[&self.buffer[before], value.as_msgpack(), &self.buffer[after]].concat())
            }
            None => Self::with_head(0xdf, n + 1, &[fields, Self::from(name).as_msgpack(), value.as_msgpack()].concat()),
        }
    }

    /// Returns where the value of a field is.
    fn find(&self, name: &str) -> Option<Range<usize>> {
        let (Kind::Object, header, n) = head(self.as_msgpack()) else { return None };
        let mut at = self.range.start + header;
        for _ in 0..n {
            let (_, header, length) = head(&self.buffer[at..]);
            let start = at + header + length;
            let end = start + size(&self.buffer[start..]);
            if &self.buffer[at + header..start] == name.as_bytes() {
                return Some(start..end);
            }
            at = end;
        }
        None
    }
}

macro_rules! conversions {
    ($($value:ident: $from:ty => $result:expr;)*) => {$(
        impl From<$from> for Value {
            fn from($value: $from) -> Self {
                $result
            }
        }
    )*};
}

conversions! {
    _null: () => Self::default();
    value: &Value => value.clone();
    truth: bool => Self::from_msgpack(&[0xc2 + u8::from(truth)]);
    n: i32 => Self::with_head(0xd2, n as usize, &[]);
    // The wider form would be typed as 64-bit.
    n: i64 => i32::try_from(n).map_or_else(|_| Self::from_msgpack(&[&[0xd3][..], &n.to_be_bytes()].concat()), Self::from);
    n: f64 => Self::from_msgpack(&[&[0xcb][..], &n.to_be_bytes()].concat());
    text: &str => Self::with_head(0xdb, text.len(), text.as_bytes());
    text: String => text.as_str().into();
    bytes: &[u8] => Self::with_head(0xc6, bytes.len(), bytes);
}

impl<T: Into<Value>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map(Into::into).unwrap_or_default()
    }
}

/// Makes an object: `object! { "name" => "Ada", "age" => 36 }`.
#[macro_export]
macro_rules! object {
    ($($name:expr => $value:expr),* $(,)?) => {{
        let fields: Vec<(&str, $crate::Value)> = vec![$(($name, $crate::Value::from($value))),*];
        $crate::Value::object(fields)
    }};
}
