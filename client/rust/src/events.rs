//! Append-only event streams.

use serde::{Serialize, de::DeserializeOwned};

use crate::net::{codec::Raw, msg};
use crate::value::{encode, from_bytes, to_document};
use crate::{Collection, Cursor, Document, Result, Timestamp};
use crate::{client::POLL_MILLIS, collection::Scope, cursor::Page};

/// A collection of event streams. The data of each event is a `T`, which must serialize as an object.
#[derive(Clone, Debug)]
pub struct EventStore<T = Document>(Collection<T>);

/// An event to append. It converts from a type and data, as in `("paid", payment)`.
#[derive(Clone, Debug)]
pub struct NewEvent<T> {
    /// The event's type.
    pub kind: String,
    /// Its data.
    pub data: T,
    /// Further information, such as its cause.
    pub metadata: Option<Document>,
}

impl<T> From<(&str, T)> for NewEvent<T> {
    fn from((kind, data): (&str, T)) -> Self {
        Self { kind: kind.into(), data, metadata: None }
    }
}

/// A stored event.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Event<T> {
    /// The name of its stream.
    pub stream: String,
    /// Its sequence number in the stream, from 1 and without gaps.
    pub version: u64,
    /// Its type.
    pub kind: String,
    /// Its data.
    pub data: T,
    /// Its metadata.
    pub metadata: Option<Document>,
    /// The commit timestamp.
    pub time: Timestamp,
    /// Its position among all events of the collection, for [`ReadEvents::after`]. It never expires.
    pub position: String,
}

/// The result of an append.
#[derive(Clone, Copy, Debug)]
pub struct Appended {
    /// The stream's new version, which is the number of its events.
    pub version: u64,
    /// The commit timestamp, or zero in a transaction.
    pub time: Timestamp,
}

impl<T> EventStore<T> {
    pub(crate) fn new(scope: Scope) -> Self {
        Self(Collection::new(scope))
    }

    /// Creates the collection unless it exists. An append does not create it.
    pub async fn create(&self) -> Result<()> {
        let action = msg::ALTER_CREATE_STREAMS;
        let request = |name, request_id| msg::AlterRequest { name, action, request_id, ..Default::default() };
        self.0.scope.change_catalog(msg::ALTER, request).await.map(drop)
    }

    /// Appends events atomically. If the stream's version is not the `expected` one (0 for a new stream), it fails
    /// with [`Code::VERSION_CONFLICT`](crate::Code::VERSION_CONFLICT).
    pub async fn append<E>(
        &self,
        stream: &str,
        expected: Option<u64>,
        events: impl IntoIterator<Item = E>,
    ) -> Result<Appended>
    where
        T: Serialize,
        E: Into<NewEvent<T>>,
    {
        let convert = |NewEvent { kind, data, metadata }| {
            Ok(msg::NewEvent { r#type: kind, data: Raw(encode(to_document(&data)?)), metadata: Raw(encode(metadata)) })
        };
        let events = events.into_iter().map(E::into).map(convert).collect::<Result<_>>()?;
        let (any_version, expected) = (expected.is_none(), expected.unwrap_or(0));
        let append = Some(Box::new(msg::StreamAppend { stream: stream.into(), expected, any_version, events }));
        let reply = self.0.scope.session_write(msg::SessionWriteRequest { append, ..Default::default() }).await?;
        Ok(Appended { version: reply.version, time: Timestamp(reply.time) })
    }

    /// Reads all streams in commit order, or one with [`ReadEvents::stream`].
    pub fn read(&self) -> ReadEvents<T> {
        ReadEvents { collection: self.0.clone(), request: msg::ReadEventsRequest::default() }
    }
}

/// A read of events. Await it for a [`Cursor`] of [`Event`]s.
#[must_use]
pub struct ReadEvents<T> {
    collection: Collection<T>,
    request: msg::ReadEventsRequest,
}

impl<T: DeserializeOwned + Send + 'static> ReadEvents<T> {
    setters! { request:
        /// Reads only this stream.
        stream(name: &str) => stream = name.into();
        /// Starts at this version of the stream.
        start_at(version: u64) => from_version = version;
        /// Starts after the event that has this position.
        after(position: &str) => after = position.into();
        /// Reads the stream from its newest event backwards.
        reverse() => reverse = true;
        /// Waits for new events instead of ending.
        follow() => wait_millis = POLL_MILLIS;
    }

    async fn run(self) -> Result<Cursor<Event<T>>> {
        let Self { collection: Collection { scope, .. }, mut request } = self;
        let client = scope.outside_transaction("reads of events")?.clone();
        request.collection = scope.name.to_string();
        let wait = std::mem::take(&mut request.wait_millis); // the first request returns at once
        Cursor::open((client, request, wait), |(client, mut request, wait)| async move {
            let page: msg::EventsPage = client.poll(msg::READ_EVENTS, &request, request.wait_millis).await?.single()?;
            (request.after, request.wait_millis) = (page.next, wait);
            let items = page.events.into_iter().map(event).collect();
            Ok((Page { items, time: 0, more: page.more || wait > 0 }, (client, request, wait)))
        })
        .await
    }
}

awaitable!(ReadEvents<T> => Cursor<Event<T>>);

fn event<T: DeserializeOwned>(event: msg::Event) -> Result<Event<T>> {
    let msg::Event { stream, version, r#type: kind, data, metadata, time, position } = event;
    let metadata = (!metadata.0.is_empty()).then(|| from_bytes(&metadata.0)).transpose()?;
    Ok(Event { stream, version, kind, data: from_bytes(&data.0)?, metadata, time: Timestamp(time), position })
}
