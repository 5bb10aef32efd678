#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![warn(missing_docs)]

/// Lets a builder be awaited, which calls its method `run`.
macro_rules! awaitable {
    ($builder:ident $(<$t:ident>)? => $output:ty) => {
        impl$(<$t: serde::de::DeserializeOwned + Send + 'static>)? IntoFuture for $builder$(<$t>)? {
            type Output = crate::Result<$output>;
            type IntoFuture = futures_util::future::BoxFuture<'static, Self::Output>;

            fn into_future(self) -> Self::IntoFuture {
                Box::pin(self.run())
            }
        }
    };
}

/// Defines the methods of a builder that set fields of its request.
macro_rules! setters {
    ($request:ident: $($(#[$doc:meta])* $name:ident($($arg:ident: $type:ty)?) => $($field:ident = $value:expr),+;)+) => {$(
        $(#[$doc])*
        pub fn $name(mut self $(, $arg: $type)?) -> Self {
            $(self.$request.$field = $value;)+
            self
        }
    )+};
}

mod catalog;
mod client;
mod collection;
mod cursor;
mod encryption;
mod error;
mod events;
mod feed;
mod live;
pub mod native;
mod net;
mod options;
mod query;
mod record;
#[cfg(test)]
mod tests;
mod transaction;
mod value;
mod write;

pub use catalog::{CollectionOptions, CreateIndex, Index};
pub use client::Client;
pub use collection::{Collection, Get};
pub use cursor::Cursor;
pub use encryption::{EncryptionMode, FieldEncryption, MasterKey};
pub use error::{Code, Error, ErrorKind, Result};
pub use events::{Appended, Event, EventStore, NewEvent, ReadEvents};
pub use feed::{Change, ChangeKind, Watch};
pub use live::Snapshot;
pub use options::{Credentials, Options, Secret};
pub use query::{Aggregate, Find, Modified, RecordPage};
pub use record::{Record, RequestId, Timestamp};
pub use transaction::{Committed, Transaction, TransactionBuilder};
pub use value::{DateTime, Decimal, Document, Long, ObjectId, Uuid, Value};
pub use write::{Write, Written};

#[cfg(doctest)]
#[doc = include_str!("../../../docs/sdk-rust.md")]
struct Guide;

#[cfg(doctest)]
#[doc = include_str!("../../../docs/field-encryption.md")]
struct EncryptionGuide;
