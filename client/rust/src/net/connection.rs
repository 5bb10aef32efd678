//! One multiplexed connection.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::{fmt::Display, io, mem, time::Duration};

use futures_util::future::try_join3;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep, timeout_at};

use super::codec::{Wire, decode_body};
use super::{lock, msg};
use crate::{Code, Error, Result};

/// The bytes of a frame's header after its length.
const HEADER: usize = 16;
const MAX_FRAME: usize = 20 << 20;
const FLAG_MORE: u8 = 2;
const FLAG_ERROR: u8 = 4;
/// Large frames are transferred in pieces of this size. Each piece shows that the node is alive.
const CHUNK: usize = 64 << 10;

/// The bodies of a response's frames.
pub(crate) struct Response(Vec<Vec<u8>>);

impl Response {
    pub fn pages<T: Wire>(&self) -> Result<Vec<T>> {
        self.0.iter().map(|body| decode_body(body).ok_or_else(Self::malformed)).collect()
    }

    pub fn single<T: Wire>(&self) -> Result<T> {
        self.0.last().and_then(|body| decode_body(body)).ok_or_else(Self::malformed)
    }

    pub fn malformed() -> Error {
        Error::new(Code::INTERNAL, "the node sent a malformed response")
    }
}

/// A request that gets no response fails with `OUTCOME_UNKNOWN`, and one that was not sent with another code.
pub(crate) struct Connection {
    shared: Arc<Shared>,
    in_flight: Arc<Semaphore>,
    task: AbortHandle,
}

struct Shared {
    address: String,
    state: Mutex<State>,
    queued: Notify,
    /// How many half periods of silence have passed while responses were due.
    silent: AtomicU32,
}

#[derive(Default)]
struct State {
    /// Frames that the next write to the socket takes together.
    outbox: Vec<u8>,
    pending: HashMap<u64, Pending>,
    last_id: u64,
    max_frame: usize,
    closed: bool,
}

/// A request counts as in flight until its last frame, also after its caller has gone.
struct Pending {
    parts: Vec<Vec<u8>>,
    caller: oneshot::Sender<Result<Response>>,
    _permit: OwnedSemaphorePermit,
}

impl Connection {
    /// Starts the connection's task. It takes one request at a time until `set_limits`.
    pub fn start(stream: impl AsyncRead + AsyncWrite + Send + 'static, address: &str, silence: Duration) -> Self {
        let state = Mutex::new(State { max_frame: MAX_FRAME, ..State::default() });
        let shared = Arc::new(Shared { address: address.into(), state, queued: Notify::new(), silent: 0.into() });
        let (reader, writer) = tokio::io::split(stream);
        let this = shared.clone();
        let task = tokio::spawn(async move {
            if let Err(cause) = try_join3(this.read(reader), this.write(writer), this.keep_alive(silence)).await {
                this.close(this.error(Code::OUTCOME_UNKNOWN, format_args!("connection lost: {cause}")));
            }
        });
        Self { shared, in_flight: Arc::new(Semaphore::new(1)), task: task.abort_handle() }
    }

    pub fn set_limits(&self, hello: &msg::HelloReply) {
        lock(&self.shared.state).max_frame = hello.max_frame as usize;
        self.in_flight.add_permits(hello.max_in_flight.saturating_sub(1) as usize);
    }

    pub fn close(&self, cause: &str) {
        self.shared.close(self.shared.error(Code::OUTCOME_UNKNOWN, cause));
        self.task.abort();
    }

    pub fn is_closed(&self) -> bool {
        lock(&self.shared.state).closed || self.task.is_finished()
    }

    /// Sends a request and waits for its response. Dropping the future cancels the request.
    pub async fn call(&self, kind: u8, request: &dyn Wire, deadline: Instant) -> Result<Response> {
        let shared = &*self.shared;
        let permit = timeout_at(deadline, self.in_flight.clone().acquire_owned()).await;
        let left = deadline.saturating_duration_since(Instant::now());
        let (Ok(Ok(permit)), false) = (permit, left.is_zero()) else {
            return Err(shared.error(Code::TIMEOUT, "timed out before the request was sent"));
        };
        // The node gives up a little earlier, because it knows whether the request had an effect.
        let timeout = u32::try_from((left - (left / 10).min(Duration::from_millis(100))).as_millis() + 1).unwrap_or(0);
        let (caller, response) = oneshot::channel();
        let pending = Pending { parts: Vec::new(), caller, _permit: permit };
        let cancel = CancelOnDrop(shared, shared.send(kind, timeout, request, Some(pending))?);
        match timeout_at(deadline, response).await {
            Ok(Ok(response)) => {
                mem::forget(cancel);
                response
            }
            _ => Err(shared.error(Code::OUTCOME_UNKNOWN, "no response before the timeout")),
        }
    }

    /// Sends a request whose response does not matter.
    pub fn post(&self, kind: u8, request: &dyn Wire) {
        _ = self.shared.send(kind, 0, request, None);
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.task.abort();
    }
}

struct CancelOnDrop<'a>(&'a Shared, u64);

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        let mut state = lock(&self.0.state);
        if state.pending.contains_key(&self.1) {
            append_frame(&mut state.outbox, msg::CANCEL, 0, self.1, &());
            self.0.queued.notify_one();
        }
    }
}

pub(crate) fn append_frame(out: &mut Vec<u8>, kind: u8, timeout_millis: u32, id: u64, body: &dyn Wire) {
    let start = out.len();
    out.extend_from_slice(&[0, 0, 0, 0, kind, 0, 0, 0]);
    out.extend_from_slice(&timeout_millis.to_be_bytes());
    out.extend_from_slice(&id.to_be_bytes());
    body.encode(out);
    let length = (out.len() - start - 4) as u32;
    out[start..start + 4].copy_from_slice(&length.to_be_bytes());
}

impl Shared {
    fn error(&self, code: Code, cause: impl Display) -> Error {
        Error::new(code, format_args!("{}: {cause}", self.address))
    }

    fn send(&self, kind: u8, timeout_millis: u32, request: &dyn Wire, pending: Option<Pending>) -> Result<u64> {
        let state = &mut *lock(&self.state);
        if state.closed {
            return Err(self.error(Code::UNAVAILABLE, "the connection is closed"));
        }
        state.last_id += 1;
        let start = state.outbox.len();
        append_frame(&mut state.outbox, kind, timeout_millis, state.last_id, request);
        if state.outbox.len() - start > state.max_frame {
            state.outbox.truncate(start);
            return Err(self.error(Code::FRAME_TOO_LARGE, format_args!("a request may have {} bytes", state.max_frame)));
        }
        state.pending.extend(pending.map(|pending| (state.last_id, pending)));
        if start == 0 {
            self.queued.notify_one();
        }
        Ok(state.last_id)
    }

    fn close(&self, error: Error) {
        let mut state = lock(&self.state);
        state.closed = true;
        for (_, pending) in state.pending.drain() {
            _ = pending.caller.send(Err(error.clone()));
        }
    }

    async fn write(&self, mut writer: impl AsyncWrite + Unpin) -> io::Result<()> {
        let mut batch = Vec::new();
        loop {
            self.queued.notified().await;
            tokio::task::yield_now().await; // lets other tasks add their frames
            mem::swap(&mut batch, &mut lock(&self.state).outbox);
            for (i, chunk) in batch.chunks(CHUNK).enumerate() {
                writer.write_all(chunk).await?;
                if i > 0 {
                    self.silent.store(0, Relaxed);
                }
            }
            writer.flush().await?;
            batch.clear();
            batch.shrink_to(16 * CHUNK);
        }
    }

    async fn read(&self, reader: impl AsyncRead + Unpin) -> io::Result<()> {
        let mut reader = BufReader::with_capacity(CHUNK, reader);
        loop {
            let length = reader.read_u32().await? as usize;
            if !(HEADER..=MAX_FRAME).contains(&length) {
                return Err(io::Error::other("invalid frame (is this the client port of a node?)"));
            }
            let [kind, flags, ..] = reader.read_u64().await?.to_be_bytes();
            let id = reader.read_u64().await?;
            let mut body = vec![0; length - HEADER];
            self.silent.store(0, Relaxed);
            for chunk in body.chunks_mut(CHUNK) {
                reader.read_exact(chunk).await?;
                self.silent.store(0, Relaxed);
            }
            if kind != msg::PING {
                self.deliver(id, flags, body)?;
            }
        }
    }

    fn deliver(&self, id: u64, flags: u8, body: Vec<u8>) -> io::Result<()> {
        let failure = (flags & FLAG_ERROR != 0).then(|| {
            decode_body(&body).map_or_else(Response::malformed, |status| Error::from_status(Box::new(status)))
        });
        if let (0, Some(error)) = (id, &failure) {
            // With these codes, the node has started none of the pending requests.
            if matches!(error.code(), Code::SHUTTING_DOWN | Code::TOO_MANY_CONNS | Code::NOT_TRUSTED) {
                self.close(error.clone());
            }
            return Err(io::Error::other(error.clone()));
        }
        let mut state = lock(&self.state);
        if flags & FLAG_MORE != 0 {
            state.pending.entry(id).and_modify(|pending| pending.parts.push(body));
        } else if let Some(mut pending) = state.pending.remove(&id) {
            drop(state);
            pending.parts.push(body);
            _ = pending.caller.send(failure.map_or(Ok(Response(pending.parts)), Err));
        }
        Ok(())
    }

    /// Pings a silent node that owes responses, and fails if the silence lasts as long again.
    async fn keep_alive(&self, silence: Duration) -> io::Result<()> {
        loop {
            sleep(silence / 2).await;
            if lock(&self.state).pending.is_empty() {
                continue;
            }
            match self.silent.fetch_add(1, Relaxed) {
                2 => _ = self.send(msg::PING, 0, &(), None),
                4.. => return Err(io::Error::other("the node does not respond")),
                _ => {}
            }
        }
    }
}
