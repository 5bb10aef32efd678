//! Transactions. One node keeps the reads and writes of a transaction for the connection that began it.

use std::{sync::Arc, time::Duration};

use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout_at};

use crate::collection::Scope;
use crate::net::codec::{Id, Wire};
use crate::net::{Connection, Mode, Response, deadline_after, msg, pause};
use crate::{Client, Code, Collection, Error, EventStore, Result, Timestamp};

/// The options of a transaction. Finish it with [`run`](Self::run) or [`begin`](Self::begin).
#[must_use]
pub struct TransactionBuilder {
    client: Client,
    request: msg::SessionBeginRequest,
}

/// The result of [`TransactionBuilder::run`].
#[derive(Clone, Debug)]
pub struct Committed<T> {
    /// What the function returned.
    pub value: T,
    /// The commit timestamp.
    pub time: Timestamp,
}

impl TransactionBuilder {
    pub(crate) fn new(client: Client) -> Self {
        Self { client, request: msg::SessionBeginRequest::default() }
    }

    setters! { request:
        /// Rejects writes, and takes no locks.
        read_only() => read_only = true;
        /// Reads as of a timestamp or date, and rejects writes.
        at(time: impl Into<Timestamp>) => at_time = time.into().0;
        /// Limits the duration of one attempt, to at most 5 minutes. The default is 30 seconds.
        timeout(limit: Duration) => timeout_millis = limit.as_millis().try_into().unwrap_or(u32::MAX);
    }

    /// Begins a transaction that the caller commits and retries.
    pub async fn begin(&self) -> Result<Transaction> {
        let (response, connection) =
            self.client.attempts().run_pinned(msg::SESSION_BEGIN, &self.request, Mode::Read).await?;
        let session =
            Session { client: self.client.clone(), connection, begun: response.single()?, state: Mutex::default() };
        Ok(Transaction(Arc::new(session)))
    }

    /// Runs a function in a transaction, and commits unless it returns an error. After a conflict or the loss of
    /// a node the function runs again, until the client's timeout, so it should have no other effects.
    pub async fn run<T, E, F>(mut self, mut body: impl FnMut(Transaction) -> F) -> Result<Committed<T>, E>
    where
        F: Future<Output = Result<T, E>>,
        E: From<Error>,
    {
        let call = self.client.attempts();
        loop {
            let transaction = self.begin().await?;
            call.check_user()?;
            let error = match body(transaction.clone()).await {
                Ok(value) => match transaction.finish().await {
                    Ok(time) => return Ok(Committed { value, time }),
                    Err(error) => E::from(error),
                },
                Err(error) => error,
            };
            let session = &transaction.0;
            session.roll_back();
            let retry = session.state.try_lock().is_ok_and(|state| state.ended.as_ref().is_some_and(is_conflict));
            let pause = pause(session.begun.attempt);
            if !retry || Instant::now() + pause >= call.deadline {
                return Err(error);
            }
            self.request.retry = Some(Box::new(session.begun.clone()));
            sleep(pause).await;
        }
    }
}

fn is_conflict(error: &Error) -> bool {
    matches!(error.code(), Code::TXN_CONFLICT | Code::TXN_ABORTED)
}

/// A serializable transaction. It is rolled back when its last handle is dropped without a commit.
#[derive(Clone)]
pub struct Transaction(Arc<Session>);

struct Session {
    client: Client,
    connection: Arc<Connection>,
    begun: msg::SessionBeginReply,
    /// Locked during each request, because the node takes one at a time.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// With it, any node can tell the outcome of the commit.
    token: Box<[u8]>,
    /// Why the transaction takes no more requests.
    ended: Option<Error>,
    committed: Option<Timestamp>,
}

impl Transaction {
    /// A collection whose gets, queries and writes are part of this transaction.
    pub fn collection<T>(&self, name: &str) -> Collection<T> {
        Collection::new(self.scope(name))
    }

    /// A collection of event streams whose appends are part of this transaction.
    pub fn events<T>(&self, name: &str) -> EventStore<T> {
        EventStore::new(self.scope(name))
    }

    fn scope(&self, name: &str) -> Scope {
        Scope { transaction: Some(self.clone()), ..self.0.client.scope(name) }
    }

    /// Commits, and returns the commit timestamp. If the response is lost, it asks any node for the outcome.
    pub async fn commit(&self) -> Result<Timestamp> {
        let Session { client, connection, .. } = &*self.0;
        let mut call = client.attempts();
        let mut state = self.0.lock(call.deadline).await?;
        state.ended = Some(Error::new(Code::OUTCOME_UNKNOWN, "the commit was cancelled, and may have been applied"));
        let request = msg::SessionEndRequest { transaction: self.id(), token: state.token.clone() };
        let mut response = connection.call(msg::SESSION_COMMIT, &request, call.deadline).await;
        if response.as_ref().is_err_and(Error::is_transient) {
            let resolved = call.run(msg::SESSION_COMMIT, &request, Mode::Read).await;
            response = resolved.map_err(|error| if is_conflict(&error) { error } else { error.into_unknown() });
        }
        let reply = response.and_then(|response| response.single::<msg::CommitReply>().map_err(Error::into_unknown));
        state.committed = reply.as_ref().ok().map(|reply| Timestamp(reply.time));
        state.ended = Some(
            reply
                .as_ref()
                .err()
                .cloned()
                .unwrap_or_else(|| Error::new(Code::BAD_REQUEST, "the transaction has committed")),
        );
        let time = reply?.time;
        client.cluster.clock().observe(time);
        Ok(Timestamp(time))
    }

    /// Commits, unless the function of `run` has done so itself.
    async fn finish(&self) -> Result<Timestamp> {
        self.commit().await.or_else(|error| self.0.state.try_lock().ok().and_then(|state| state.committed).ok_or(error))
    }

    fn id(&self) -> msg::RequestID {
        self.0.begun.transaction.clone()
    }

    pub(crate) async fn get(&self, collection: &str, id: Id, for_update: bool) -> Result<msg::GetResult> {
        let request = msg::SessionGetRequest { transaction: self.id(), collection: collection.into(), id, for_update };
        self.0.request(msg::SESSION_GET, &request).await?.single()
    }

    pub(crate) async fn query(&self, query: msg::FindRequest) -> Result<Vec<msg::FindPage>> {
        self.0.request(msg::SESSION_QUERY, &msg::SessionQueryRequest { transaction: self.id(), query }).await?.pages()
    }

    pub(crate) async fn aggregate(&self, query: msg::AggregateRequest) -> Result<Response> {
        let request = msg::SessionAggregateRequest { transaction: self.id(), query, ..Default::default() };
        self.0.request(msg::SESSION_AGGREGATE, &request).await
    }
}

impl Session {
    async fn lock(&self, deadline: Instant) -> Result<tokio::sync::MutexGuard<'_, State>> {
        let busy = |_| Error::new(Code::TIMEOUT, "another operation of the transaction is unfinished");
        let state = timeout_at(deadline, self.state.lock()).await.map_err(busy)?;
        state.ended.clone().map_or(Ok(state), Err)
    }

    async fn request(&self, kind: u8, request: &dyn Wire) -> Result<Response> {
        let deadline = deadline_after(self.client.timeout);
        let mut state = self.lock(deadline).await?;
        let writes = kind == msg::SESSION_WRITE;
        // If the future is dropped, the node may or may not have the write, so the transaction must not commit.
        state.ended = writes.then(|| Error::new(Code::BAD_REQUEST, "a write of the transaction was cancelled"));
        let response =
            self.connection.call(kind, request, deadline).await.map_err(|error| match error.is_transient() {
                true => Error::new(Code::TXN_ABORTED, format!("the transaction was aborted: {}", error.status.message)),
                false => error,
            });
        if let (Ok(response), true) = (&response, writes) {
            state.token = response.single::<msg::SessionWriteReply>()?.token;
        }
        state.ended = response.as_ref().err().filter(|error| writes || is_conflict(error)).cloned();
        response
    }

    fn roll_back(&self) {
        let request = msg::SessionEndRequest { transaction: self.begun.transaction.clone(), ..Default::default() };
        self.connection.post(msg::SESSION_ROLLBACK, &request);
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        if self.state.get_mut().committed.is_none() {
            self.roll_back();
        }
    }
}

impl Scope {
    /// Sends a write in the transaction, or else as a transaction of its own that takes effect once.
    pub async fn session_write(&self, mut request: msg::SessionWriteRequest) -> Result<msg::SessionWriteReply> {
        request.collection = self.name.to_string();
        if let Some(transaction) = &self.transaction {
            request.transaction = transaction.id();
            return transaction.0.request(msg::SESSION_WRITE, &request).await?.single();
        }
        request.request_id = self.client.request_id().to_wire();
        let response = self.client.write(msg::SESSION_WRITE, &request).await?;
        let reply: msg::SessionWriteReply = response.single().map_err(Error::into_unknown)?;
        self.client.cluster.clock().observe(reply.time);
        Ok(reply)
    }
}
