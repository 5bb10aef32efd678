//! Collections, and reads by ID.

use std::{fmt, marker::PhantomData, sync::Arc};

use serde::de::DeserializeOwned;

use crate::net::{Response, codec::Id, msg};
use crate::{Client, Code, Cursor, Document, Error, Record, Result, Timestamp, Transaction, Value};
use crate::{cursor::Page, value::id};

/// IDs in one request.
const GET_BATCH: usize = 256;

/// A collection's name, and the transaction that its operations belong to, if any.
#[derive(Clone)]
pub(crate) struct Scope {
    pub client: Client,
    pub name: Arc<str>,
    pub transaction: Option<Transaction>,
}

impl Scope {
    /// The client, for an operation that transactions do not support.
    pub fn outside_transaction(&self, operation: &str) -> Result<&Client> {
        match self.transaction {
            None => Ok(&self.client),
            Some(_) => Err(Error::new(Code::UNSUPPORTED, format!("a transaction does not support {operation}"))),
        }
    }

    /// Sends a get until its first ID has a final result. A single ID goes directly to its leader.
    async fn get(&self, mut request: msg::GetRequest) -> Result<Vec<msg::GetResult>> {
        request.collection = self.name.to_string();
        let mut call = self.client.attempts();
        loop {
            // A node waits for a time in the near future only if the request is not direct.
            request.epoch = call.route(match &request.ids[..] {
                [id] if request.at_time == 0 => Some((&self.name, id)),
                _ => None,
            });
            request.direct = request.epoch != 0;
            let reply = call.attempt(msg::GET, &request).await.and_then(|(response, _)| response.single());
            let error = match reply {
                Ok(msg::GetReply { mut results, now, .. }) if results.len() == request.ids.len() => {
                    self.client.cluster.clock().observe(now);
                    // The caller asks again for the IDs from the first one without a final result.
                    let is_pending = |error: &Error| error.is_transient() || error.code() == Code::FRAME_TOO_LARGE;
                    let error = |result: &msg::GetResult| Error::check(result.error.clone()).err().filter(is_pending);
                    match results.iter().enumerate().find_map(|(i, result)| Some((i, error(result)?))) {
                        Some((0, error)) => error,
                        pending => {
                            results.truncate(pending.map_or(usize::MAX, |(i, _)| i));
                            return Ok(results);
                        }
                    }
                }
                Ok(_) => Response::malformed(),
                Err(error) => error,
            };
            if error.code() == Code::FRAME_TOO_LARGE && request.ids.len() > 1 {
                request.ids.truncate(1);
            } else if error.code() == Code::COLLECTION_NOT_FOUND {
                return Ok(vec![msg::GetResult { error: Some(error.status), ..Default::default() }; request.ids.len()]);
            } else if !error.is_transient() || !call.back_off(&error).await {
                return Err(error.conclude(false));
            }
        }
    }
}

fn found<T: DeserializeOwned>(result: msg::GetResult) -> Result<Option<Record<T>>> {
    match Error::check(result.error) {
        Ok(()) if result.doc.deleted => Ok(None),
        Ok(()) => Record::decode(&result.doc, false).map(Some),
        Err(error)
            if matches!(error.code(), Code::NOT_FOUND | Code::COLLECTION_NOT_FOUND | Code::VERSION_NOT_FOUND) =>
        {
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

/// A collection whose documents are `T`s. Most methods return a builder, which runs when it is awaited.
pub struct Collection<T = Document> {
    pub(crate) scope: Scope,
    documents: PhantomData<fn() -> T>,
}

impl<T> Clone for Collection<T> {
    fn clone(&self) -> Self {
        Self::new(self.scope.clone())
    }
}

impl<T> fmt::Debug for Collection<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Collection").field(&self.scope.name).finish()
    }
}

impl<T> Collection<T> {
    pub(crate) fn new(scope: Scope) -> Self {
        Self { scope, documents: PhantomData }
    }
}

impl<T: DeserializeOwned + Send + 'static> Collection<T> {
    /// Reads a document, or `None` if there is none. The read is linearizable.
    pub fn get(&self, id: impl Into<Value>) -> Get<T> {
        Get { collection: self.clone(), id: id::encode(&id.into()), at_time: 0, at_version: 0, for_update: false }
    }

    /// Reads several documents, in the order of their IDs. Outside a transaction they are not one snapshot.
    pub async fn get_many(&self, ids: impl IntoIterator<Item: Into<Value>>) -> Result<Vec<Option<Record<T>>>> {
        let ids = ids.into_iter().map(|id| id::encode(&id.into())).collect::<Result<Vec<_>>>()?;
        let mut records = Vec::with_capacity(ids.len());
        while let rest @ [first, ..] = &ids[records.len()..] {
            let ids = rest.iter().take(GET_BATCH).cloned();
            let results = match &self.scope.transaction {
                Some(transaction) => vec![transaction.get(&self.scope.name, first.clone(), false).await?],
                None => self.scope.get(msg::GetRequest { ids: ids.collect(), ..Default::default() }).await?,
            };
            records.extend(results.into_iter().map(found).collect::<Result<Vec<_>>>()?);
        }
        Ok(records)
    }

    /// The retained versions of a document, newest first. The body of a delete is `None`.
    pub async fn history(&self, id: impl Into<Value>) -> Result<Cursor<Record<Option<T>>>> {
        let client = self.scope.outside_transaction("histories")?.clone();
        let (collection, id) = (self.scope.name.to_string(), id::encode(&id.into())?);
        let request = msg::HistoryRequest { collection, id, ..Default::default() };
        Cursor::open((client, request), |(client, mut request)| async move {
            let reply: msg::HistoryReply = client.read(msg::HISTORY, &request).await?.single()?;
            request.before = reply.versions.last().map_or(0, |oldest| oldest.version);
            let items = reply.versions.iter().map(|version| Record::decode(version, false)).collect();
            Ok((Page { items, time: 0, more: reply.more && request.before != 0 }, (client, request)))
        })
        .await
    }
}

/// A read by ID. Await it for an `Option<Record<T>>`.
#[must_use]
pub struct Get<T> {
    collection: Collection<T>,
    id: Result<Id>,
    at_time: u64,
    at_version: u64,
    for_update: bool,
}

impl<T: DeserializeOwned> Get<T> {
    /// Reads the document as it was at a timestamp or date.
    pub fn at(self, time: impl Into<Timestamp>) -> Self {
        Self { at_time: time.into().0, ..self }
    }

    /// Reads an earlier version.
    pub fn version(self, version: u64) -> Self {
        Self { at_version: version, ..self }
    }

    /// Locks the document until the transaction ends.
    pub fn for_update(self) -> Self {
        Self { for_update: true, ..self }
    }

    async fn run(self) -> Result<Option<Record<T>>> {
        let Self { collection: Collection { scope, .. }, id, at_time, at_version, for_update } = self;
        if let (Some(transaction), 0, 0) = (&scope.transaction, at_time, at_version) {
            return found(transaction.get(&scope.name, id?, for_update).await?);
        }
        scope.outside_transaction("at and version")?;
        if for_update {
            return Err(Error::new(Code::BAD_REQUEST, "for_update needs a transaction"));
        }
        found(scope.get(msg::GetRequest { ids: vec![id?], at_time, at_version, ..Default::default() }).await?.remove(0))
    }
}

awaitable!(Get<T> => Option<Record<T>>);
