//! Live queries. Those of a client form one live set, which one task keeps current while it has queries.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio::time::timeout_at;

use crate::client::{POLL_MILLIS, POLL_TIMEOUT};
use crate::net::{Call, Connection, Response, deadline_after, lock, msg};
use crate::{Client, Code, Cursor, Error, Find, Record, Result, Timestamp, cursor::Page};

/// Queries that one request can add.
const MAX_ADDED: usize = 10_000;

/// The whole result of a live query as of one timestamp.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Snapshot<T> {
    /// The documents, in the query's order.
    pub records: Vec<Record<T>>,
    /// The result includes all writes up to this commit timestamp.
    pub time: Timestamp,
}

impl<T: DeserializeOwned + Send + 'static> Find<T> {
    /// Yields the query's result, and a new one whenever it changes, also across failures of nodes. A result never
    /// has part of a transaction. A slow consumer skips to the newest result.
    pub async fn live(self) -> Result<Cursor<Snapshot<T>>> {
        let client = self.collection.scope.outside_transaction("live queries")?;
        let first = Cursor::open(Subscription::new(client, self.query), |mut subscription| async move {
            let result = loop {
                _ = subscription.results.changed().await; // the sender goes away only after it has sent an error
                if let Some(result) = subscription.results.borrow_and_update().clone()? {
                    break result;
                }
            };
            let records = result.documents.iter().map(|stored| Record::decode(stored, result.projected));
            let snapshot =
                records.collect::<Result<_>>().map(|records| Snapshot { records, time: Timestamp(result.time) });
            Ok((Page { items: vec![snapshot], time: result.time, more: true }, subscription))
        });
        let timed_out = |_| Error::new(Code::TIMEOUT, "the live query got no result before the timeout");
        timeout_at(deadline_after(client.timeout), first).await.map_err(timed_out)?
    }
}

#[derive(Clone, Default)]
struct LiveResult {
    documents: Vec<Arc<msg::Document>>,
    projected: bool,
    time: u64,
}

struct Query {
    find: msg::FindRequest,
    /// Whether the query was sent to the current set.
    added: bool,
    result: LiveResult,
    /// Identifies `result` when the query resumes in another set. It is 0 before the first result.
    digest: u64,
    /// Has `None` before the first result of the current user.
    subscriber: watch::Sender<Result<Option<LiveResult>>>,
}

#[derive(Default)]
pub(crate) struct LiveSet {
    queries: HashMap<u64, Query>,
    last_id: u64,
    removed: Vec<u64>,
    /// The set's connection and its ID there.
    open: Option<(Arc<Connection>, u64)>,
    time: u64,
    running: bool,
}

struct Subscription {
    set: Arc<Mutex<LiveSet>>,
    id: u64,
    results: watch::Receiver<Result<Option<LiveResult>>>,
}

impl Subscription {
    fn new(client: &Client, find: msg::FindRequest) -> Self {
        let (subscriber, results) = watch::channel(Ok(None));
        let set = &mut *lock(&client.live);
        set.last_id += 1;
        set.queries
            .insert(set.last_id, Query { find, added: false, result: LiveResult::default(), digest: 0, subscriber });
        set.interrupt(false);
        if !std::mem::replace(&mut set.running, true) {
            tokio::spawn(run(client.clone()));
        }
        Self { set: client.live.clone(), id: set.last_id, results }
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut set = lock(&self.set);
        if set.queries.remove(&self.id).is_some() {
            set.removed.push(self.id);
            set.interrupt(false);
        }
    }
}

async fn run(client: Client) {
    let mut call = Call::new(&client.cluster, Duration::ZERO);
    loop {
        let Some((request, connection)) = lock(&client.live).next_request() else { return };
        call.deadline = deadline_after(POLL_TIMEOUT);
        let served = if let Some(connection) = connection {
            connection.call(msg::LIVE, &request, call.deadline).await.map(|response| (response, connection))
        } else {
            call.route(None);
            call.attempt(msg::LIVE, &request).await
        };
        let applied = {
            let mut set = lock(&client.live);
            if call.check_user().is_ok() {
                served.and_then(|(response, connection)| set.apply(response.pages()?, connection))
            } else {
                set.close();
                Ok(())
            }
        };
        let Err(error) = applied else {
            call = Call::new(&client.cluster, Duration::ZERO);
            continue;
        };
        // Any error ends the set. The queries resume in a new one.
        lock(&client.live).close();
        call.deadline = deadline_after(POLL_TIMEOUT);
        if !(error.is_transient() || error.code() == Code::LIVE_SET_NOT_FOUND) || !call.back_off(&error).await {
            lock(&client.live).queries.drain().for_each(|(_, query)| _ = query.subscriber.send(Err(error.clone())));
        }
    }
}

impl LiveSet {
    pub fn discard_results(&mut self) {
        self.close();
        for query in self.queries.values_mut() {
            query.digest = 0;
            _ = query.subscriber.send(Ok(None));
        }
    }

    fn interrupt(&self, close: bool) {
        if let Some((connection, set)) = &self.open {
            connection.post(msg::LIVE_INTERRUPT, &msg::LiveInterruptRequest { set: *set, close });
        }
    }

    fn close(&mut self) {
        self.interrupt(true);
        self.open = None;
        self.removed.clear();
        self.queries.values_mut().for_each(|query| query.added = false);
    }

    /// The next request and the connection that it must use, or `None` if the task should end.
    fn next_request(&mut self) -> Option<(msg::LiveRequest, Option<Arc<Connection>>)> {
        if self.queries.is_empty() {
            self.close();
            self.running = false;
            return None;
        }
        let (connection, set) = self.open.clone().unzip();
        let (set, remove) = (set.unwrap_or(0), std::mem::take(&mut self.removed));
        let mut request = msg::LiveRequest { set, remove, wait_millis: POLL_MILLIS, ..Default::default() };
        for (&id, query) in self.queries.iter_mut().filter(|(_, query)| !query.added).take(MAX_ADDED) {
            let time = if query.digest == 0 { 0 } else { self.time };
            request.add.push(msg::LiveQuery { id, find: query.find.clone(), time, digest: query.digest });
            query.added = true;
        }
        Some((request, connection))
    }

    fn apply(&mut self, pages: Vec<msg::LivePage>, connection: Arc<Connection>) -> Result<()> {
        let last = pages.last().ok_or_else(Response::malformed)?;
        (self.open, self.time) = (Some((connection, last.set)), last.time);
        let mut changed = HashSet::new();
        for update in pages.into_iter().flat_map(|page| page.updates) {
            let id = update.query;
            match self.queries.get_mut(&id).map(|query| query.apply(update)) {
                Some(Ok(true)) => _ = changed.insert(id),
                Some(Err(error)) => {
                    _ = self.queries.remove(&id).map(|query| query.subscriber.send(Err(error)));
                    self.removed.push(id);
                }
                _ => {}
            }
        }
        for query in changed.iter().filter_map(|id| self.queries.get(id)) {
            _ = query.subscriber.send(Ok(Some(LiveResult { time: self.time, ..query.result.clone() })));
        }
        Ok(())
    }
}

impl Query {
    /// Applies an update, and reports whether it has changed the result.
    fn apply(&mut self, update: msg::LiveUpdate) -> Result<bool> {
        Error::check(update.error)?;
        let changed = self.digest == 0 || update.reset || !update.patches.is_empty();
        (self.digest, self.result.projected) = (update.digest, update.shown);
        let documents = &mut self.result.documents;
        if update.reset {
            documents.clear();
        }
        for patch in update.patches {
            let (from, to) = (patch.from as usize, patch.to as usize);
            if patch.op != msg::LIVE_ENTER {
                documents.get(from).ok_or_else(Response::malformed)?;
                documents.remove(from);
            }
            if patch.op != msg::LIVE_LEAVE {
                documents.get(..to).ok_or_else(Response::malformed)?;
                documents.insert(to, Arc::new(patch.doc));
            }
        }
        Ok(changed)
    }
}
