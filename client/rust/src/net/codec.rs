//! The encoding of messages: MessagePack arrays of their fields.

use rmp::{Marker, decode, encode};

/// A message or one of its fields. Implementations ignore the results of writes, which cannot fail.
pub(crate) trait Wire: Sync {
    fn encode(&self, out: &mut Vec<u8>);

    /// Reads a value from the front of the input, or returns `None` if it is malformed.
    fn decode(input: &mut &[u8]) -> Option<Self>
    where
        Self: Sized;
}

/// Decodes a whole body.
pub(crate) fn decode_body<T: Wire>(mut body: &[u8]) -> Option<T> {
    T::decode(&mut body).filter(|_| body.is_empty())
}

/// Skips one value of any type and depth.
pub(crate) fn skip(input: &mut &[u8]) -> Option<()> {
    let mut values: u64 = 1;
    while values > 0 {
        let size = match Marker::from_u8(*input.first()?) {
            Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => {
                values = values.checked_add(decode::read_array_len(input).ok()?.into())?;
                0
            }
            Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => {
                values = values.checked_add(2 * u64::from(decode::read_map_len(input).ok()?))?;
                0
            }
            Marker::FixStr(_) | Marker::Str8 | Marker::Str16 | Marker::Str32 => decode::read_str_len(input).ok()?,
            Marker::Bin8 | Marker::Bin16 | Marker::Bin32 => decode::read_bin_len(input).ok()?,
            Marker::Null | Marker::True | Marker::False | Marker::FixPos(_) | Marker::FixNeg(_) => 1,
            Marker::U8 | Marker::I8 => 2,
            Marker::U16 | Marker::I16 => 3,
            Marker::U32 | Marker::I32 | Marker::F32 => 5,
            Marker::U64 | Marker::I64 | Marker::F64 => 9,
            _ => decode::read_ext_meta(input).ok()?.size,
        };
        input.split_off(..size as usize)?;
        values -= 1;
    }
    Some(())
}

const NIL: u8 = 0xc0;

/// Defines messages from `Name { required fields } [optional fields]`. Missing trailing fields are zero and
/// extra ones are ignored. Trailing optional fields that are zero are not written.
macro_rules! messages {
    ($($name:ident { $($field:ident: $type:ty),* } [$($extra:ident: $extra_type:ty),*])*) => {
        $(
            #[derive(Clone, Default, PartialEq)]
            pub struct $name {
                $(pub $field: $type,)*
                $(pub $extra: $extra_type,)*
            }

            impl Wire for $name {
                fn encode(&self, out: &mut Vec<u8>) {
                    let set: &[bool] = &[$(self.$extra != <$extra_type>::default()),*];
                    let omitted = set.iter().rev().take_while(|set| !**set).count();
                    let fields: &[&dyn Wire] = &[$(&self.$field,)* $(&self.$extra,)*];
                    super::codec::encode_fields(&fields[..fields.len() - omitted], out);
                }

                fn decode(input: &mut &[u8]) -> Option<Self> {
                    let mut left = rmp::decode::read_array_len(input).ok()?;
                    let message = Self {
                        $($field: super::codec::decode_field(input, &mut left)?,)*
                        $($extra: super::codec::decode_field(input, &mut left)?,)*
                    };
                    (0..left).try_for_each(|_| super::codec::skip(input))?;
                    Some(message)
                }
            }
        )*

        /// Decodes the named message and encodes it again. It returns `None` for an unknown name.
        #[cfg(test)]
        pub fn transcode(name: &str, body: &[u8]) -> Option<Option<Vec<u8>>> {
            match name {
                $(stringify!($name) => Some(crate::tests::transcode::<$name>(body)),)*
                _ => None,
            }
        }
    };
}
pub(super) use messages;

pub(super) fn encode_fields(fields: &[&dyn Wire], out: &mut Vec<u8>) {
    _ = encode::write_array_len(out, fields.len() as u32);
    fields.iter().for_each(|field| field.encode(out));
}

pub(super) fn decode_field<T: Wire + Default>(input: &mut &[u8], left: &mut u32) -> Option<T> {
    if *left == 0 {
        return Some(T::default());
    }
    *left -= 1;
    T::decode(input)
}

/// Implements [`Wire`] from `Type: |value, out| encoder, |input| decoder;`.
macro_rules! fields {
    ($($($type:ty),+: |$value:ident, $out:ident| $encode:expr, |$input:ident| $decode:expr;)+) => {$($(
        impl Wire for $type {
            fn encode(&self, $out: &mut Vec<u8>) {
                let $value = self;
                _ = $encode;
            }

            fn decode($input: &mut &[u8]) -> Option<Self> {
                $decode
            }
        }
    )+)+};
}

/// A document ID: UTF-8, or [`Id::MARK`] and the encoding of another value.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Id(pub Vec<u8>);

impl Id {
    pub const MARK: u8 = 0xf8;
}

/// An encoded document, which is spliced into its message. It is empty if there is none.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Raw(pub Box<[u8]>);

fields! {
    u8, u16, u32, u64: |n, out| encode::write_uint(out, *n as _), |input| decode::read_int(input).ok();
    i64: |n, out| encode::write_uint(out, (n << 1 ^ n >> 63) as u64),
        |input| u64::decode(input).map(|n| (n >> 1) as i64 ^ -((n & 1) as i64));
    bool: |b, out| encode::write_bool(out, *b), |input| decode::read_bool(input).ok();
    [u8; 16]: |bytes, out| encode::write_bin(out, bytes), |input| <Box<[u8]>>::decode(input)?[..].try_into().ok();
    Box<[u8]>: |bytes, out| encode::write_bin(out, bytes), |input| {
        let length = decode::read_bin_len(input).ok()?;
        input.split_off(..length as usize).map(Box::from)
    };
    String: |text, out| encode::write_str(out, text), |input| {
        let length = decode::read_str_len(input).ok()?;
        str::from_utf8(input.split_off(..length as usize)?).ok().map(String::from)
    };
    Id: |id, out| match str::from_utf8(&id.0) {
        Ok(text) => encode::write_str(out, text),
        Err(_) => encode::write_bin(out, &id.0),
    }, |input| match Marker::from_u8(*input.first()?) {
        Marker::Bin8 | Marker::Bin16 | Marker::Bin32 => {
            <Box<[u8]>>::decode(input).filter(|bytes| bytes.first() == Some(&Id::MARK)).map(|bytes| Id(bytes.into()))
        }
        _ => String::decode(input).map(|text| Id(text.into())),
    };
    Raw: |raw, out| out.extend_from_slice(if raw.0.is_empty() { &[NIL] } else { &raw.0 }), |input| {
        let start = *input;
        skip(input)?;
        Some(if start[0] == NIL { Raw::default() } else { Raw(start[..start.len() - input.len()].into()) })
    };
}

/// The body of a request that has none, or of a response that is ignored.
impl Wire for () {
    fn encode(&self, _: &mut Vec<u8>) {}

    fn decode(input: &mut &[u8]) -> Option<Self> {
        *input = &[];
        Some(())
    }
}

impl<T: Wire> Wire for Vec<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        _ = encode::write_array_len(out, self.len() as u32);
        self.iter().for_each(|item| item.encode(out));
    }

    fn decode(input: &mut &[u8]) -> Option<Self> {
        (0..decode::read_array_len(input).ok()?).map(|_| T::decode(input)).collect()
    }
}

impl<T: Wire> Wire for Option<Box<T>> {
    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Some(message) => message.encode(out),
            None => out.push(NIL),
        }
    }

    fn decode(input: &mut &[u8]) -> Option<Self> {
        if *input.first()? == NIL { skip(input).map(|()| None) } else { T::decode(input).map(Box::new).map(Some) }
    }
}
