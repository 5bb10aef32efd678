//! Writes by ID, alone and in bulk.

use serde::Serialize;

use crate::collection::Scope;
use crate::net::{Call, Mode, Response, codec::Raw, msg};
use crate::value::{self, id, to_document};
use crate::{Code, Collection, Document, Error, RequestId, Result, Timestamp, Value, record};

const BULK_ITEMS: usize = 2000;
const BULK_BYTES: usize = 2 << 20;
/// How often a write gets a new request ID after `OUTCOME_EXPIRED`, or follows its collection after a drop.
const MAX_RESTARTS: u32 = 3;

/// The result of a write by ID. In a transaction, only `id` is set.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Written {
    /// The document's ID.
    pub id: Value,
    /// Its new version.
    pub version: u64,
    /// The commit timestamp.
    pub time: Timestamp,
    /// Whether the document did not exist before.
    pub created: bool,
}

impl<T: Serialize> Collection<T> {
    /// Creates or replaces a document.
    pub fn put(&self, id: impl Into<Value>, document: &T) -> Write {
        Write::new(&self.scope, msg::OP_PUT, Some(id.into()), to_document(document).map(Value::from))
    }

    /// Creates a document, or fails with [`Code::ALREADY_EXISTS`].
    pub fn insert(&self, id: impl Into<Value>, document: &T) -> Write {
        Write::new(&self.scope, msg::OP_INSERT, Some(id.into()), to_document(document).map(Value::from))
    }

    /// Inserts a document under its `_id`, or else a generated ID.
    pub fn add(&self, document: &T) -> Write {
        Write::new(&self.scope, msg::OP_INSERT, None, to_document(document).map(Value::from))
    }
}

impl<T> Collection<T> {
    /// Applies update operators, or fails with [`Code::NOT_FOUND`].
    pub fn update(&self, id: impl Into<Value>, update: Document) -> Write {
        Write::new(&self.scope, msg::OP_UPDATE, Some(id.into()), Ok(update.into()))
    }

    /// Applies update operators, to an empty document if there is none.
    pub fn upsert(&self, id: impl Into<Value>, update: Document) -> Write {
        Write::new(&self.scope, msg::OP_UPSERT, Some(id.into()), Ok(update.into()))
    }

    /// Deletes a document, or fails with [`Code::NOT_FOUND`].
    pub fn delete(&self, id: impl Into<Value>) -> Write {
        Write::new(&self.scope, msg::OP_DELETE, Some(id.into()), Ok(Value::Null))
    }

    /// Sends many writes of this collection in few requests, and returns their results in order. The writes are
    /// independent, and not atomic. If one is invalid or the collection differs, none is sent.
    pub async fn bulk(&self, writes: impl IntoIterator<Item = Write>) -> Result<Vec<Result<Written>>> {
        let writes: Vec<_> = writes.into_iter().collect();
        let client = self.scope.outside_transaction("bulk writes")?;
        if writes.iter().any(|write| write.scope.name != self.scope.name || write.scope.transaction.is_some()) {
            return Err(Error::new(Code::BAD_REQUEST, "a bulk has writes of its own collection only"));
        }
        let mut rest = writes.into_iter().map(Write::prepare).collect::<Result<Vec<_>>>()?.into_iter();
        let mut results: Vec<Result<Written>> = Vec::with_capacity(rest.len());
        while rest.len() > 0 {
            let mut bytes = 0;
            let fits = |(item, _): &&(msg::WriteItem, Progress)| {
                bytes += item.body.0.len();
                bytes <= BULK_BYTES
            };
            let count = rest.as_slice().iter().take(BULK_ITEMS).take_while(fits).count().max(1);
            results.extend(send(client.attempts(), &self.scope.name, rest.by_ref().take(count).collect()).await);
            // Without a cluster, each further request would wait for its whole timeout.
            if results[results.len() - count..].iter().all(|result| result.as_ref().is_err_and(Error::is_transient)) {
                let skipped = Error::new(Code::NOT_ATTEMPTED, "not sent, because earlier writes got no result");
                results.extend(rest.by_ref().map(|(_, progress)| progress.fail(skipped.clone())));
            }
        }
        Ok(results)
    }
}

/// A write by ID. Await it for a [`Written`], or pass it to [`Collection::bulk`].
///
/// If its future is dropped, the write may still take effect, at most once.
#[must_use]
pub struct Write {
    scope: Scope,
    item: msg::WriteItem,
    id: Option<Value>,
    body: Result<Value>,
    request_id: Option<RequestId>,
}

impl Write {
    fn new(scope: &Scope, op: u8, id: Option<Value>, body: Result<Value>) -> Self {
        Self { scope: scope.clone(), item: msg::WriteItem { op, ..Default::default() }, id, body, request_id: None }
    }

    /// Writes only if the document has this version, and otherwise fails with [`Code::VERSION_CONFLICT`].
    pub fn if_version(mut self, version: u64) -> Self {
        self.item.if_version = version;
        let valid =
            |body| if version > 0 { Ok(body) } else { Err(Error::new(Code::BAD_REQUEST, "versions start at 1")) };
        Self { body: self.body.and_then(valid), ..self }
    }

    /// Uses this idempotency key. The write takes effect once however often it is repeated with the key, for
    /// example after an unknown outcome or a dropped future, and each repeat gets the first result.
    pub fn request_id(self, id: RequestId) -> Self {
        Self { request_id: Some(id), ..self }
    }

    fn prepare(self) -> Result<(msg::WriteItem, Progress)> {
        let request_id = self.request_id.unwrap_or_else(|| self.scope.client.request_id());
        let (mut item, mut body) = (self.item, self.body?);
        let mut fields = match (item.op, &mut body) {
            (msg::OP_PUT | msg::OP_INSERT, Value::Document(fields)) => Some(fields),
            _ => None,
        };
        let own_id = fields.as_deref_mut().map(record::split_system_fields).transpose()?.flatten();
        let given = self.id.as_ref().map(id::encode).transpose()?;
        let id = own_id.or(self.id).unwrap_or_else(|| request_id.document_id().into());
        item.id = id::encode(&id)?;
        if given.is_some_and(|given| given != item.id) {
            return Err(Error::new(Code::BAD_ID, format!("the document's _id is {id:?} (write to that ID)")));
        }
        // Equal numbers are one ID, so the body keeps an ID that is written differently, such as 5.0.
        if let Some(fields) = fields
            && id.as_str().is_none()
            && id::decode(&item.id)?.to_bytes() != id.to_bytes()
        {
            fields.shift_insert(0, "_id".into(), id.clone());
        }
        item.body = Raw(value::encode(body));
        Ok((item, Progress { id, request_id, in_doubt: self.request_id.is_some(), restarts: 0, result: None }))
    }

    async fn run(self) -> Result<Written> {
        let scope = self.scope.clone();
        let (item, progress) = self.prepare()?;
        if scope.transaction.is_some() && !progress.in_doubt {
            scope.session_write(msg::SessionWriteRequest { items: vec![item], ..Default::default() }).await?;
            return Ok(Written { id: progress.id, ..Written::default() });
        }
        send(scope.outside_transaction("request IDs")?.attempts(), &scope.name, vec![(item, progress)]).await.remove(0)
    }
}

awaitable!(Write => Written);

/// The state of one write between its attempts.
struct Progress {
    id: Value,
    request_id: RequestId,
    /// An attempt may have taken effect.
    in_doubt: bool,
    restarts: u32,
    /// The result of the latest attempt.
    result: Option<Result<msg::WriteResult>>,
}

impl Progress {
    /// Records the result of an attempt. It returns the error if the write should be sent again.
    fn record(&mut self, call: &Call<'_>, result: Result<msg::WriteResult>) -> Option<Error> {
        let result = result.and_then(|mut done| Error::check(done.error.take()).map(|()| done));
        let error = self.result.insert(result).as_ref().err()?.clone();
        self.in_doubt |= error.leaves_doubt();
        let restartable = matches!(error.code(), Code::OUTCOME_EXPIRED | Code::COLLECTION_NOT_FOUND);
        if restartable {
            call.cluster.learn(None, &error);
        }
        if !restartable || self.in_doubt || self.restarts == MAX_RESTARTS {
            return error.is_transient().then_some(error);
        }
        self.restarts += 1;
        if error.code() == Code::OUTCOME_EXPIRED {
            self.request_id = call.cluster.request_id();
        }
        Some(error)
    }

    fn fail(&self, error: Error) -> Result<Written> {
        Err(Error { request_id: Some(self.request_id), ..error.conclude(self.in_doubt) })
    }

    fn finish(mut self) -> Result<Written> {
        match self.result.take().expect("every write gets a result") {
            Ok(done) => {
                Ok(Written { id: self.id, version: done.version, time: Timestamp(done.time), created: done.created })
            }
            Err(error) => self.fail(error),
        }
    }
}

/// Sends writes until each has a final result or the time is up. A single one goes directly to its leader.
async fn send(mut call: Call<'_>, collection: &str, writes: Vec<(msg::WriteItem, Progress)>) -> Vec<Result<Written>> {
    let (items, mut progress): (Vec<_>, Vec<_>) = writes.into_iter().unzip();
    let mut pending: Vec<usize> = (0..items.len()).collect(); // the position of each item of the request
    let number = call.cluster.collection_number(collection).unwrap_or(0);
    let mut request = msg::WriteRequest { collection: collection.into(), items, number, ..Default::default() };
    loop {
        if request.number == 0 {
            let creates =
                request.items.iter().any(|item| matches!(item.op, msg::OP_PUT | msg::OP_INSERT | msg::OP_UPSERT));
            let first = &progress[pending[0]];
            let creation = if first.restarts == 0 { first.request_id } else { call.cluster.request_id() };
            match resolve(&mut call, collection, creates.then_some(creation)).await {
                Ok(number) => request.number = number,
                Err(error) => {
                    pending.iter().for_each(|&i| progress[i].result = Some(Err(error.clone())));
                    break;
                }
            }
        }
        for (item, &i) in request.items.iter_mut().zip(&pending) {
            item.request_id = progress[i].request_id.to_wire();
        }
        request.epoch = call.route(if let [item] = &request.items[..] { Some((collection, &item.id)) } else { None });
        request.direct = request.epoch != 0;
        let results = match call.attempt(msg::WRITE, &request).await.and_then(|(response, _)| response.single()) {
            Ok(msg::WriteReply { results, now, .. }) if results.len() == pending.len() => {
                results
                    .iter()
                    .map(|result| result.time)
                    .chain([now])
                    .for_each(|time| call.cluster.clock().observe(time));
                results.into_iter().map(Ok).collect()
            }
            Ok(_) => vec![Err(Response::malformed()); pending.len()],
            Err(error) => vec![Err(error); pending.len()],
        };
        let mut cause = None;
        for ((item, i), result) in
            std::mem::take(&mut request.items).into_iter().zip(std::mem::take(&mut pending)).zip(results)
        {
            if let Some(error) = progress[i].record(&call, result) {
                request.items.push(item);
                pending.push(i);
                cause = Some(error);
            }
        }
        match cause {
            // A write in doubt stays with its collection, since a new one of that name has no record of it.
            Some(error)
                if error.code() == Code::COLLECTION_NOT_FOUND && pending.iter().all(|&i| !progress[i].in_doubt) =>
            {
                request.number = 0
            }
            Some(error) if call.back_off(&error).await => {}
            _ => break,
        }
    }
    progress.into_iter().map(Progress::finish).collect()
}

/// Looks up a collection's number. With the request ID of a write, it creates a missing collection.
pub(crate) async fn resolve(call: &mut Call<'_>, name: &str, write: Option<RequestId>) -> Result<u32> {
    let found = call.run(msg::COLLECTION, &msg::CollectionRequest { name: name.into() }, Mode::Read).await;
    let response = match (found, write) {
        (Err(error), Some(write)) if error.code() == Code::COLLECTION_NOT_FOUND => {
            // The ID is derived from the write's, so that a repeated write repeats the same creation.
            let hash =
                name.bytes().fold(0xcbf2_9ce4_8422_2325, |h, byte| (h ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3));
            let random = (u128::from_le_bytes(write.random) ^ u128::from(hash)).to_le_bytes();
            let request_id = msg::RequestID { time: write.time, random };
            let request =
                msg::CreateCollectionRequest { name: name.into(), request_id, implicit: true, ..Default::default() };
            call.run(msg::CREATE_COLLECTION, &request, Mode::Read).await? // its outcome is not that of the write
        }
        (found, _) => found?,
    };
    Ok(call.cluster.remember(response.single()?))
}
