//! The types of values that Rust lacks. Human-readable formats such as JSON get their text form.

use std::{fmt, str::FromStr, time::SystemTime};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::{Code, Error, Result, Value};

/// A date with nanosecond precision. For a [`chrono::DateTime`] in a struct, see [`native`](crate::native).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DateTime(pub chrono::DateTime<chrono::Utc>);

/// An IEEE 754 decimal128 of up to 34 digits, as its bits. Parse and print it to convert it.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Decimal(pub u128);

/// An object ID of MongoDB.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectId(pub [u8; 12]);

/// A UUID.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Uuid(pub [u8; 16]);

impl From<uuid::Uuid> for Uuid {
    fn from(uuid: uuid::Uuid) -> Self {
        Self(uuid.into_bytes())
    }
}

/// An integer that is stored with 64 bits, even if it fits into 32.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Long(pub i64);

impl From<Long> for Value {
    fn from(Long(n): Long) -> Self {
        i32::try_from(n).map_or(Self::Int(n), Self::Long)
    }
}

impl Serialize for Long {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Value::from(*self).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Long {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        i64::deserialize(deserializer).map(Self)
    }
}

macro_rules! scalars {
    ($($name:ident),+) => {$(
        impl FromStr for $name {
            type Err = Error;

            fn from_str(text: &str) -> Result<Self> {
                let invalid = || Error::new(Code::BAD_DOCUMENT, format!("{text:?} is no {}", stringify!($name)));
                Self::parse(text).ok_or_else(invalid)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                Value::from(*self).serialize(serializer)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                match Value::deserialize(deserializer)? {
                    Value::$name(value) => Ok(value),
                    Value::String(text) => text.parse().map_err(de::Error::custom),
                    _ => Err(de::Error::custom(concat!("invalid type, expected ", stringify!($name)))),
                }
            }
        }
    )+};
}

scalars!(DateTime, Decimal, ObjectId, Uuid);

impl DateTime {
    /// The time of this machine.
    pub fn now() -> Self {
        SystemTime::now().into()
    }

    fn parse(text: &str) -> Option<Self> {
        Some(Self(chrono::DateTime::parse_from_rfc3339(text).ok()?.to_utc()))
    }
}

impl<T: Into<chrono::DateTime<chrono::Utc>>> From<T> for DateTime {
    fn from(time: T) -> Self {
        Self(time.into())
    }
}

impl fmt::Display for DateTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.to_rfc3339_opts(chrono::SecondsFormat::AutoSi, true))
    }
}

fn parse_hex<const N: usize>(text: &str) -> Option<[u8; N]> {
    let digits: Vec<u8> = text.chars().map(|c| Some(c.to_digit(16)? as u8)).collect::<Option<_>>()?;
    (digits.len() == 2 * N).then(|| std::array::from_fn(|i| digits[2 * i] << 4 | digits[2 * i + 1]))
}

impl ObjectId {
    fn parse(text: &str) -> Option<Self> {
        parse_hex(text).map(Self)
    }
}

impl fmt::Display for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl Uuid {
    fn parse(text: &str) -> Option<Self> {
        parse_hex(&text.replace('-', "")).map(Self)
    }
}

impl fmt::Display for Uuid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let hex = format!("{:032x}", u128::from_be_bytes(self.0));
        write!(f, "{}-{}-{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..])
    }
}

// The layout is: sign | exponent - MIN_EXPONENT, 14 bits | coefficient, 113 bits.
impl Decimal {
    const SIGN: u128 = 1 << 127;
    const INFINITY: u128 = 0x1e << 122;
    const NAN: u128 = 0x1f << 122;
    const MIN_EXPONENT: i64 = -6176;
    const MAX_EXPONENT: i64 = 6111;
    const LIMIT: u128 = 10u128.pow(34);

    pub(super) fn is_negative(self) -> bool {
        self.0 & Self::SIGN != 0
    }

    /// The coefficient and exponent of a finite number.
    pub(super) fn parts(self) -> Option<(u128, i64)> {
        let exponent = (self.0 >> 113 & 0x3fff) as i64 + Self::MIN_EXPONENT;
        (self.0 & Self::INFINITY != Self::INFINITY).then_some((self.0 & ((1 << 113) - 1), exponent))
    }

    /// Fails rather than round.
    fn parse(text: &str) -> Option<Self> {
        let sign = if text.starts_with('-') { Self::SIGN } else { 0 };
        let text = text.strip_prefix(['-', '+']).unwrap_or(text).to_ascii_lowercase();
        match text.as_str() {
            "nan" => return Some(Self(Self::NAN)),
            "inf" | "infinity" => return Some(Self(sign | Self::INFINITY)),
            _ => {}
        }
        let (number, exponent) = text.split_once('e').unwrap_or((&text, "0"));
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let mut coefficient: u128 = format!("+{whole}{fraction}").parse().ok()?;
        let mut exponent = i64::from(exponent.parse::<i32>().ok()?) - fraction.len() as i64;
        if coefficient == 0 {
            exponent = exponent.clamp(Self::MIN_EXPONENT, Self::MAX_EXPONENT);
        }
        while (coefficient >= Self::LIMIT || exponent < Self::MIN_EXPONENT) && coefficient.is_multiple_of(10) {
            (coefficient, exponent) = (coefficient / 10, exponent + 1);
        }
        while exponent > Self::MAX_EXPONENT && coefficient < Self::LIMIT / 10 {
            (coefficient, exponent) = (coefficient * 10, exponent - 1);
        }
        let fits = coefficient < Self::LIMIT && (Self::MIN_EXPONENT..=Self::MAX_EXPONENT).contains(&exponent);
        fits.then(|| Self(sign | ((exponent - Self::MIN_EXPONENT) as u128) << 113 | coefficient))
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.is_negative() { "-" } else { "" };
        let Some((coefficient, exponent)) = self.parts() else {
            return if self.0 & Self::NAN == Self::NAN { f.write_str("NaN") } else { write!(f, "{sign}Infinity") };
        };
        let digits = coefficient.to_string();
        let leading = exponent + digits.len() as i64 - 1;
        let (digits, scale, suffix) = if exponent <= 0 && leading >= -6 {
            let scale = exponent.unsigned_abs() as usize;
            (format!("{digits:0>0$}", scale + 1), scale, String::new())
        } else {
            (digits.clone(), digits.len() - 1, format!("E{leading:+}"))
        };
        let (whole, fraction) = digits.split_at(digits.len() - scale);
        let point = if scale > 0 { "." } else { "" };
        write!(f, "{sign}{whole}{point}{fraction}{suffix}")
    }
}
