//! Change feeds.

use serde::de::DeserializeOwned;

use crate::net::{Response, msg};
use crate::{Collection, Cursor, Document, Record, Result, Timestamp};
use crate::{client::POLL_MILLIS, cursor::Page, value::encode};

/// A change in a feed.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Change<T> {
    /// What happened.
    pub kind: ChangeKind,
    /// The commit timestamp.
    pub time: Timestamp,
    /// The version that was written, whose body is `None` after a delete. A change of the collection has none.
    pub record: Option<Record<Option<T>>>,
    /// The version that it replaced, with [`Watch::with_before`], unless both together exceed 18 MiB.
    pub before: Option<Record<T>>,
    /// Whether the next change has the same timestamp, as the changes of a transaction do.
    pub more: bool,
    /// The position after this change, for [`Watch::resume_after`].
    pub token: Vec<u8>,
}

/// What happened to a document, or to the collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[allow(missing_docs)]
pub enum ChangeKind {
    Insert,
    Update,
    Delete,
    CreateCollection,
    AlterCollection,
    DropCollection,
}

impl<T> Collection<T> {
    /// Follows the changes of the collection in commit order, each once, also across failures of nodes.
    pub fn watch(&self) -> Watch<T> {
        Watch { collection: self.clone(), request: msg::WatchRequest::default() }
    }
}

/// A feed. Await it for a [`Cursor`] of [`Change`]s, which has every write that is acknowledged afterwards.
#[must_use]
pub struct Watch<T> {
    collection: Collection<T>,
    request: msg::WatchRequest,
}

impl<T: DeserializeOwned + Send + 'static> Watch<T> {
    setters! { request:
        /// Selects documents that match a filter before or after their change.
        filter(filter: Document) => filter = encode(filter);
        /// Starts after a timestamp or date, as far as the history reaches back.
        since(time: impl Into<Timestamp>) => after = time.into().0;
        /// Starts after the change that has this token.
        resume_after(token: &[u8]) => from = token.into();
        /// Includes the previous versions.
        with_before() => before = true;
    }

    async fn run(self) -> Result<Cursor<Change<T>>> {
        let Self { collection: Collection { scope, .. }, mut request } = self;
        request.collection = scope.name.to_string();
        Cursor::open((scope.outside_transaction("feeds")?.clone(), request), |(client, mut request)| async move {
            let page: msg::WatchPage = client.poll(msg::WATCH, &request, request.wait_millis).await?.single()?;
            if !request.from.is_empty() && page.from != request.from {
                return Err(Response::malformed());
            }
            (request.from, request.wait_millis) = (page.until, POLL_MILLIS);
            let items = page.events.into_iter().map(|event| change(event, request.before)).collect();
            Ok((Page { items, time: page.time, more: true }, (client, request)))
        })
        .await
    }
}

awaitable!(Watch<T> => Cursor<Change<T>>);

fn change<T: DeserializeOwned>(event: msg::FeedEvent, with_before: bool) -> Result<Change<T>> {
    let kind = match event.what {
        0 if event.doc.deleted => ChangeKind::Delete,
        0 if event.doc.created_at == event.doc.updated_at || event.doc.version == 1 => ChangeKind::Insert,
        0 if with_before && event.was.version == 0 => ChangeKind::Insert, // a restore keeps the creation time
        0 => ChangeKind::Update,
        msg::CATALOG_CREATED => ChangeKind::CreateCollection,
        msg::CATALOG_GONE => ChangeKind::DropCollection,
        _ => ChangeKind::AlterCollection,
    };
    let record = (event.what == 0).then(|| Record::decode(&event.doc, false)).transpose()?;
    let before = (event.was.version != 0 && !event.cut).then(|| Record::decode(&event.was, false)).transpose()?;
    Ok(Change { kind, time: Timestamp(event.time), record, before, more: event.more, token: event.place.into() })
}
