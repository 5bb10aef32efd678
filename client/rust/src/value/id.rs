//! Document IDs. A string is its own ID. Any other value is a mark followed by its order-preserving
//! encoding, which the section "IDs" of the protocol describes.

use super::{BINARY, BSON, DATE_TIME, NAN, OBJECT_ID};
use crate::net::codec::Id;
use crate::{Code, Decimal, Document, Error, Result, Value};

const MAX_BYTES: usize = 1024;
const END: u8 = 0;
const NULL: u8 = 0x18;
const NUMBER: u8 = 0x20;
const STRING: u8 = 0x28;
const OBJECT: u8 = 0x30;
const ARRAY: u8 = 0x38;
const BYTES: u8 = 0x40;
const OID: u8 = 0x48;
const BOOL: u8 = 0x50;
const DATE: u8 = 0x58;
/// The class, BSON type and size of min key, undefined, MongoDB's timestamp and max key.
const BSON_CLASSES: [(u8, u8, usize); 4] = [(0x08, 0xff, 0), (0x10, 0x06, 0), (0x60, 0x11, 8), (0xf0, 0x7f, 0)];

pub(crate) fn encode(value: &Value) -> Result<Id> {
    let bytes = match value {
        Value::String(text) => Some(text.as_bytes().to_vec()),
        Value::Array(_) => None,
        other => key(other).map(|key| [&[Id::MARK][..], &key].concat()),
    };
    let invalid = || Error::new(Code::BAD_ID, "an ID has 1 to 1,024 bytes, and is no array or regular expression");
    bytes.filter(|bytes| (1..=MAX_BYTES).contains(&bytes.len())).map(Id).ok_or_else(invalid)
}

pub(crate) fn decode(id: &Id) -> Result<Value> {
    let value = match id.0.as_slice() {
        [Id::MARK, class, rest @ ..] if rest.len() < MAX_BYTES => read(*class, &mut &*rest),
        text => str::from_utf8(text).ok().map(Value::from),
    };
    value.ok_or_else(|| Error::new(Code::BAD_ID, format!("cannot decode the ID {:02x?}", id.0)))
}

/// The class of a value, and then its payload.
fn key(value: &Value) -> Option<Vec<u8>> {
    let (class, payload) = match value {
        Value::Null => (NULL, vec![]),
        Value::Bool(b) => (BOOL, vec![u8::from(*b)]),
        Value::Int(n) => (NUMBER, Number::from_integer(*n < 0, n.unsigned_abs()).encode()),
        Value::Long(n) => return key(&Value::from(*n)),
        Value::Float(f) => (NUMBER, Number::from_float(*f).encode()),
        Value::Decimal(decimal) => (NUMBER, Number::from_decimal(*decimal)?.encode()),
        Value::String(text) => (STRING, escape(text)),
        Value::Bytes(bytes) => (BYTES, sized(0, bytes)),
        Value::Array(values) => {
            let keys = values.iter().map(key).collect::<Option<Vec<_>>>()?;
            (ARRAY, [keys.concat(), vec![END]].concat())
        }
        Value::Document(fields) => {
            let mut payload = Vec::new();
            for (name, value) in fields {
                let key = key(value)?;
                payload.extend([&key[..1], &escape(name), &key[1..]].concat());
            }
            (OBJECT, [payload, vec![END]].concat())
        }
        other => {
            let (code, payload) = other.to_extension()?;
            match (code, payload.as_slice()) {
                (OBJECT_ID, bytes) => (OID, bytes.to_vec()),
                (BINARY, [subtype, bytes @ ..]) => (BYTES, sized(*subtype, bytes)),
                (DATE_TIME, [a, b, c, d, first, rest @ ..]) => {
                    (DATE, [&[first ^ 0x80], rest, &[*a, *b, *c, *d]].concat())
                }
                (BSON, [kind, bytes @ ..]) => (BSON_CLASSES.iter().find(|row| row.1 == *kind)?.0, bytes.to_vec()),
                _ => return None,
            }
        }
    };
    Some([vec![class], payload].concat())
}

fn escape(text: &str) -> Vec<u8> {
    let parts: Vec<_> = text.split('\0').map(str::as_bytes).collect();
    [parts.join(&[0, 0xff][..]), vec![0, 1]].concat()
}

fn sized(subtype: u8, bytes: &[u8]) -> Vec<u8> {
    match bytes.len() {
        length @ ..0xff => [&[length as u8, subtype], bytes].concat(),
        length => [&[0xff], &(length as u32).to_be_bytes()[..], &[subtype], bytes].concat(),
    }
}

fn read(class: u8, input: &mut &[u8]) -> Option<Value> {
    Some(match class {
        NULL => Value::Null,
        BOOL => Value::Bool(*input.split_off_first()? == 1),
        NUMBER => Number::decode(input)?.into_value()?,
        STRING => Value::String(unescape(input)?),
        OID => Value::from_extension(OBJECT_ID, input.split_off(..12)?.to_vec()),
        DATE => {
            let (seconds, nanos) = input.split_off(..12)?.split_at(8);
            Value::from_extension(DATE_TIME, [nanos, &[seconds[0] ^ 0x80], &seconds[1..]].concat())
        }
        BYTES => {
            let length = match *input.split_off_first()? {
                0xff => u32::from_be_bytes(input.split_off(..4)?.try_into().ok()?) as usize,
                length => length.into(),
            };
            match input.split_off(..=length)? {
                [0, bytes @ ..] => Value::from(bytes),
                payload => Value::from_extension(BINARY, payload.to_vec()),
            }
        }
        ARRAY => {
            let mut values = Vec::new();
            while let class @ 1.. = *input.split_off_first()? {
                values.push(read(class, input)?);
            }
            Value::Array(values)
        }
        OBJECT => {
            let mut fields = Document::new();
            while let class @ 1.. = *input.split_off_first()? {
                fields.insert(unescape(input)?, read(class, input)?);
            }
            Value::Document(fields)
        }
        _ => {
            let (_, kind, size) = BSON_CLASSES.into_iter().find(|row| row.0 == class)?;
            Value::Extension(BSON, [&[kind], input.split_off(..size)?].concat())
        }
    })
}

fn unescape(input: &mut &[u8]) -> Option<String> {
    let mut text = Vec::new();
    loop {
        let byte = *input.split_off_first()?;
        if byte == 0 && *input.split_off_first()? == 1 {
            return String::from_utf8(text).ok();
        }
        text.push(byte);
    }
}

/// A number in a form that is the same for equal integers, floats and decimals.
#[derive(Default)]
struct Number {
    negative: bool,
    /// The largest float at or below the absolute value.
    float: f64,
    /// The distance from there to the integer part.
    above: u16,
    /// The biased exponent and 34 digits of a decimal that is not the sum of those two; otherwise zero.
    exact: (u16, u128),
}

impl Number {
    const BITS: usize = 8 * 28;
    const EXPONENT_BIAS: i64 = 1 << 13;

    fn from_integer(negative: bool, n: u64) -> Self {
        let float = if n as f64 as u64 > n { (n as f64).next_down() } else { n as f64 };
        Self { negative, float, above: (n - float as u64) as u16, exact: (0, 0) }
    }

    fn from_float(f: f64) -> Self {
        Self { negative: f < 0.0 || f.is_nan(), float: if f.is_nan() { NAN } else { f.abs() }, ..Self::default() }
    }

    fn from_decimal(decimal: Decimal) -> Option<Self> {
        let nearest = Self::from_float(decimal.to_string().parse().ok()?);
        let Some((coefficient @ 1.., exponent)) = decimal.parts() else { return Some(nearest) };
        let (negative, digits) = (decimal.is_negative(), coefficient.to_string());
        let (exponent, digits) = (exponent + digits.len() as i64 - 1, digits.trim_end_matches('0'));
        let exact = ((exponent + Self::EXPONENT_BIAS) as u16, format!("{digits:0<34}").parse().ok()?);

        // From 2^53 on, integers are denser than floats.
        if let Ok(width @ 16..=19) = usize::try_from(exponent + 1)
            && let Ok(whole @ 0x20_0000_0000_0000..) = format!("{digits:0<width$}")[..width].parse::<i64>()
        {
            let exact = if digits.len() > width { exact } else { (0, 0) };
            return Some(Self { exact, ..Self::from_integer(negative, whole as u64) });
        }
        let float = nearest.float.min(f64::MAX);
        let expansion = format!("{float:.800e}"); // no float has more digits
        let (float_digits, float_exponent) = expansion.split_once('e')?;
        let float_digits = float_digits.replace('.', "");
        let order = (float_exponent.parse().ok()?, float_digits.trim_end_matches('0')).cmp(&(exponent, digits));
        let float = if order.is_gt() && float > 0.0 { float.next_down() } else { float };
        Some(Self { negative, float, above: 0, exact: if order.is_eq() { (0, 0) } else { exact } })
    }

    fn into_value(self) -> Option<Value> {
        let sign = if self.negative { -1 } else { 1 };
        if self.exact.1 != 0 {
            let digits = self.exact.1.to_string();
            let digits = digits.trim_end_matches('0');
            let exponent = i64::from(self.exact.0) - Self::EXPONENT_BIAS + 1 - digits.len() as i64;
            let minus = if self.negative { "-" } else { "" };
            return format!("{minus}{digits}E{exponent}").parse().ok().map(Value::Decimal);
        }
        let whole = i64::try_from(sign * (self.float as i128).saturating_add(self.above.into()));
        Some(
            whole.ok().filter(|_| self.float.fract() == 0.0).map_or(Value::Float(sign as f64 * self.float), Value::Int),
        )
    }

    /// Writes 7 bits per byte until only zeros remain. The last bit of a byte says that another follows.
    fn encode(&self) -> Vec<u8> {
        let (exponent, digits) = (self.exact.0.to_be_bytes(), self.exact.1.to_be_bytes());
        let mut bytes = [&self.float.to_be_bytes()[..], &self.above.to_be_bytes(), &exponent, &digits].concat();
        bytes[0] |= 0x80;
        let bit = |i: usize| bytes[i / 8] >> (7 - i % 8) & 1;
        let last = (0..Self::BITS).rfind(|&i| bit(i) == 1).unwrap_or(0);
        let group = |start: usize| (start..start + 7).fold(0, |bits, i| bits << 1 | bit(i)) << 1;
        let invert = if self.negative { 0xff } else { 0 };
        (0..=last).step_by(7).map(|start| (group(start) | u8::from(start + 7 <= last)) ^ invert).collect()
    }

    fn decode(input: &mut &[u8]) -> Option<Self> {
        let negative = *input.first()? < 0x80;
        let mut bytes = [0; Self::BITS / 8];
        for start in (0..Self::BITS).step_by(7) {
            let group = input.split_off_first()? ^ if negative { 0xff } else { 0 };
            for i in start..start + 7 {
                bytes[i / 8] |= (group >> (7 - (i - start)) & 1) << (7 - i % 8);
            }
            if group & 1 == 0 {
                break;
            }
        }
        let short = |at: usize| u16::from_be_bytes([bytes[at], bytes[at + 1]]);
        let exact = (short(10), u128::from_be_bytes(*bytes.last_chunk()?));
        Some(Self { negative, float: f64::from_be_bytes(*bytes.first_chunk()?).abs(), above: short(8), exact })
    }
}
