//! Lets plain fields of `chrono` and `uuid` read dates and UUIDs, which they accept only as strings and bytes.
//!
//! Serde buffers flattened fields before it knows their types, so the conversion cannot depend on the field. All dates
//! and UUIDs are converted, and a [`Value`] finds its original by the address of the borrowed string or bytes.

use std::cell::RefCell;

use rmp::Marker;

use super::from_bytes;
use crate::{Value, net::codec};

thread_local! {
    /// The converted values, in the order of the addresses at which their plain forms end.
    static ORIGINALS: RefCell<Vec<(usize, Value)>> = const { RefCell::new(Vec::new()) };
}

/// Calls `decode` with a copy of `bytes` in which dates are strings and UUIDs are bytes. `None`: they are malformed.
pub(super) fn with_plain_forms<T>(mut bytes: &[u8], decode: impl FnOnce(&[u8]) -> T) -> Option<T> {
    let mut plain = Vec::new();
    let mut originals = Vec::new();
    while let Some(&first) = bytes.first() {
        let before = bytes;
        let marker = Marker::from_u8(first);
        match marker {
            Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => _ = rmp::decode::read_map_len(&mut bytes).ok()?,
            Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => {
                _ = rmp::decode::read_array_len(&mut bytes).ok()?
            }
            _ => codec::skip(&mut bytes)?,
        }
        let token = &before[..before.len() - bytes.len()];
        let original = if marker == Marker::Ext8 { from_bytes(token).ok()? } else { Value::Null };
        match &original {
            Value::DateTime(time) => rmp::encode::write_str(&mut plain, &time.to_string()).ok()?,
            Value::Uuid(uuid) => rmp::encode::write_bin(&mut plain, &uuid.0).ok()?,
            _ => {
                plain.extend(token);
                continue;
            }
        }
        originals.push((plain.len(), original));
    }
    for (end, _) in &mut originals {
        *end += plain.as_ptr().addr();
    }
    let _outer = Restore(ORIGINALS.replace(originals));
    Some(decode(&plain))
}

/// Forgets the addresses before their memory is freed, also if a `Deserialize` implementation panics.
struct Restore(Vec<(usize, Value)>);

impl Drop for Restore {
    fn drop(&mut self) {
        ORIGINALS.set(std::mem::take(&mut self.0));
    }
}

/// The date or UUID that these borrowed bytes stand for, if any.
pub(super) fn original(plain: &[u8]) -> Option<Value> {
    ORIGINALS.with_borrow(|all| {
        let index = all.binary_search_by_key(&plain.as_ptr_range().end.addr(), |(end, _)| *end).ok()?;
        Some(all[index].1.clone())
    })
}
