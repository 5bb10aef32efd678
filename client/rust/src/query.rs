//! Queries, writes by filter and pipelines.

use std::time::Duration;

use serde::de::DeserializeOwned;

use crate::collection::Scope;
use crate::cursor::Page;
use crate::net::{Mode, msg};
use crate::value::{encode, from_bytes, id};
use crate::{Code, Collection, Cursor, Document, Error, Record, Result, Timestamp, Value};

const PAGE_BYTES: u32 = 1 << 20;

impl<T> Collection<T> {
    /// Selects the documents that match a filter, to read, count, update or delete them, or to follow them live.
    pub fn find(&self, filter: Document) -> Find<T> {
        let (collection, filter) = (self.scope.name.to_string(), encode(filter));
        Find { collection: self.clone(), query: msg::FindRequest { collection, filter, ..Default::default() } }
    }

    /// Runs an aggregation pipeline whose results are `U`s.
    pub fn aggregate<U>(&self, pipeline: impl IntoIterator<Item = Document>) -> Aggregate<U> {
        Aggregate {
            collection: Collection::new(self.scope.clone()),
            stages: pipeline.into_iter().collect(),
            at_time: 0,
        }
    }
}

/// A query. Await it for a [`Cursor`] of [`Record`]s from one snapshot, or finish it with another method.
#[must_use]
pub struct Find<T> {
    pub(crate) collection: Collection<T>,
    pub(crate) query: msg::FindRequest,
}

/// A part of a query's result.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct RecordPage<T> {
    /// The documents, in the query's order.
    pub records: Vec<Record<T>>,
    /// Continues the query in the same snapshot, in any process. It is `None` after the last page.
    pub cursor: Option<Vec<u8>>,
}

/// The result of a write by filter.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Modified {
    /// The number of documents that matched.
    pub matched: u64,
    /// How many of them were changed or deleted.
    pub modified: u64,
    /// The ID of the document that an upsert inserted.
    pub upserted_id: Option<Value>,
    /// The commit timestamp, or zero in a transaction.
    pub time: Timestamp,
}

impl<T: DeserializeOwned + Send + 'static> Find<T> {
    setters! { query:
        /// Sorts by fields, as in `doc! { "age": -1, "name": 1 }`. The default is ID order.
        sort(order: Document) => sort = encode(order);
        /// Leaves out the first documents.
        skip(count: u64) => skip = count;
        /// Selects at most so many documents. Zero means all.
        limit(count: u64) => limit = count;
        /// Sets how strings compare, as in `doc! { "locale": "en", "strength": 1 }`.
        collation(collation: Document) => collation = encode(collation);
        /// Uses the index of this name.
        hint(index: &str) => hint = index.into();
        /// Reads as of a timestamp or date.
        at(time: impl Into<Timestamp>) => at_time = time.into().0;
        /// Reads at one node's clock. That includes this client's writes, but may miss the newest of others.
        snapshot() => level = msg::LEVEL_SNAPSHOT;
        /// Reads a snapshot of at most this age, which any replica can serve.
        stale(age: Duration) => level = msg::LEVEL_STALE, max_stale = age.as_micros().try_into().unwrap_or(u64::MAX);
        /// Makes a `snapshot` or `stale` read include the write that has this commit timestamp.
        not_before(time: Timestamp) => not_before = time.0;
    }

    /// Includes, excludes or computes fields. The results are `U`s.
    pub fn project<U>(self, projection: Document) -> Find<U> {
        let query = msg::FindRequest { fields: encode(projection), ..self.query };
        Find { collection: Collection::new(self.collection.scope), query }
    }

    /// Reads all documents.
    pub async fn all(mut self) -> Result<Vec<Record<T>>> {
        self.query.no_cursor = true; // without a read timestamp, a small query is cheaper
        self.run().await?.to_vec().await
    }

    /// Reads the first document.
    pub async fn first(self) -> Result<Option<Record<T>>> {
        Ok(self.limit(1).all().await?.pop())
    }

    /// Reads up to `size` documents. For more, repeat the query with the page's cursor.
    pub async fn page(self, size: u32, cursor: Option<&[u8]>) -> Result<RecordPage<T>> {
        if size == 0 || self.query.limit != 0 {
            return Err(Error::new(Code::BAD_REQUEST, "a page has a size of at least 1, and no limit"));
        }
        let query = msg::FindRequest { max_docs: size, cursor: cursor.unwrap_or_default().into(), ..self.query };
        let pages = self.collection.scope.query(&query).await?;
        let records = pages.iter().flat_map(|page| page.docs.iter().map(|found| Record::decode(found, page.shown)));
        let cursor = pages.last().map(|page| page.cursor.to_vec()).filter(|cursor| !cursor.is_empty());
        Ok(RecordPage { records: records.collect::<Result<_>>()?, cursor })
    }

    /// Counts the documents.
    pub async fn count(self) -> Result<u64> {
        let query = msg::FindRequest { want: msg::WANT_COUNT, no_cursor: true, ..self.query };
        Ok(self.collection.scope.query(&query).await?.last().map_or(0, |page| page.count))
    }

    /// Updates the documents atomically, with operators or a pipeline as a `Vec`. A replacement needs `limit(1)`.
    pub async fn update(mut self, update: impl Into<Value>) -> Result<Modified> {
        self.query.update = encode(update);
        self.write(false).await
    }

    /// Like `update`, but inserts a document if none matches.
    pub async fn upsert(mut self, update: impl Into<Value>) -> Result<Modified> {
        self.query.upsert = true;
        self.update(update).await
    }

    /// Deletes the documents atomically.
    pub async fn delete(self) -> Result<Modified> {
        self.write(true).await
    }

    async fn write(self, delete: bool) -> Result<Modified> {
        if self.query.skip != 0 || !self.query.fields.is_empty() {
            return Err(Error::new(Code::BAD_REQUEST, "a write by filter has no skip and no projection"));
        }
        let query = msg::FindRequest { collection: String::new(), ..self.query };
        let r#where = Some(Box::new(msg::WriteWhere { query, delete, ..Default::default() }));
        let reply =
            self.collection.scope.session_write(msg::SessionWriteRequest { r#where, ..Default::default() }).await?;
        let upserted_id = (!reply.upserted_id.0.is_empty()).then(|| id::decode(&reply.upserted_id)).transpose()?;
        Ok(Modified { matched: reply.matched, modified: reply.modified, upserted_id, time: Timestamp(reply.time) })
    }

    async fn run(self) -> Result<Cursor<Record<T>>> {
        let (scope, mut query) = (self.collection.scope, self.query);
        if query.sort.is_empty() {
            query.max_bytes = PAGE_BYTES; // each page of a sorted query reads all matches, so it has the server's size
        }
        Cursor::open((scope, query), |(scope, mut query)| async move {
            let mut pages = scope.query(&query).await?;
            let records = pages.iter().flat_map(|page| page.docs.iter().map(|found| Record::decode(found, page.shown)));
            let items: Vec<_> = records.collect();
            let last = pages.pop().unwrap_or_default();
            let more = !last.cursor.is_empty() && (query.limit == 0 || query.limit > items.len() as u64);
            (query.cursor, query.limit) = (last.cursor, query.limit.saturating_sub(items.len() as u64));
            Ok((Page { items, time: last.time, more }, (scope, query)))
        })
        .await
    }
}

awaitable!(Find<T> => Cursor<Record<T>>);

impl Scope {
    async fn query(&self, query: &msg::FindRequest) -> Result<Vec<msg::FindPage>> {
        let mut query = query.clone();
        if let Some(transaction) = &self.transaction {
            return transaction.query(query).await;
        }
        if query.level != msg::LEVEL_STRICT {
            query.seen = self.client.cluster.clock().now();
        }
        // A caller of `page` may never ask for the next one, which would leave the lease behind.
        if query.limit == 0 && query.max_docs == 0 {
            query.reader = self.client.cluster.dialer.options.name.clone(); // takes a history lease for the cursor
        }
        self.client.read(msg::FIND, &query).await?.pages()
    }
}

/// An aggregation pipeline. Await it for its results, which may have 64 MiB.
#[must_use]
pub struct Aggregate<T> {
    collection: Collection<T>,
    stages: Vec<Document>,
    at_time: u64,
}

impl<T: DeserializeOwned + Send + 'static> Aggregate<T> {
    /// Reads as of a timestamp or date.
    pub fn at(self, time: impl Into<Timestamp>) -> Self {
        Self { at_time: time.into().0, ..self }
    }

    async fn run(self) -> Result<Vec<T>> {
        let Self { collection: Collection { scope, .. }, stages, at_time } = self;
        let client = &scope.client;
        // The name of a job makes a pipeline that writes take effect once.
        let writes = stages.last().is_some_and(|stage| stage.contains_key("$out") || stage.contains_key("$merge"));
        let (job, mode) =
            if writes { (client.request_id().document_id(), Mode::Write) } else { (String::new(), Mode::Read) };
        let (collection, pipeline) = (scope.name.to_string(), encode(stages));
        let request = msg::AggregateRequest { collection, pipeline, at_time, job, ..Default::default() };
        let response = match &scope.transaction {
            Some(transaction) => transaction.aggregate(request).await?,
            None => client.attempts().run(msg::AGGREGATE, &request, mode).await?,
        };
        let pages: Vec<msg::AggregatePage> = response.pages()?;
        let results =
            pages.iter().filter(|page| !page.results.is_empty()).map(|page| from_bytes::<Vec<T>>(&page.results));
        Ok(results.collect::<Result<Vec<_>>>()?.into_iter().flatten().collect())
    }
}

awaitable!(Aggregate<T> => Vec<T>);
