//! The attempts of one operation.

use std::{sync::Arc, time::Duration};

use tokio::time::{Instant, sleep, timeout_at};

use super::codec::{Id, Wire};
use super::{Cluster, Connection, Response, cluster::Route, msg, random};
use crate::{Code, Error, ErrorKind, Result};

/// Server faults after which an operation gives up.
const MAX_FAULTS: u32 = 3;
/// Failed attempts after which a request lets a node forward it, instead of following more hints.
const MAX_DIRECT: u32 = 2;

/// The deadline of a timeout, where zero means none.
pub(crate) fn deadline_after(timeout: Duration) -> Instant {
    const FOREVER: Duration = Duration::from_secs(10 * 365 * 86_400);
    Instant::now() + if timeout.is_zero() { FOREVER } else { timeout.min(FOREVER) }
}

/// A random pause that grows with the number of failures, up to 128 ms.
pub(crate) fn pause(failures: u32) -> Duration {
    Duration::from_micros((256 + u64::from(random()[0])) << (1 + failures.min(7)))
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Mode {
    Read,
    /// The request has an ID that makes it take effect once.
    Write,
}

pub(crate) struct Call<'a> {
    pub cluster: &'a Cluster,
    pub deadline: Instant,
    /// Request IDs are scoped by user, so a retry after another login could apply twice.
    login_number: u64,
    route: Option<Route>,
    failures: u32,
    faults: u32,
}

impl<'a> Call<'a> {
    pub fn new(cluster: &'a Cluster, timeout: Duration) -> Self {
        let login_number = cluster.dialer.login_number();
        Self { cluster, login_number, deadline: deadline_after(timeout), route: None, failures: 0, faults: 0 }
    }

    /// Fails if the client's user has changed since the call began.
    pub fn check_user(&self) -> Result<()> {
        if self.login_number != self.cluster.dialer.login_number() {
            return Err(Error::new(Code::NOT_LOGGED_IN, "the client's user changed during the request"));
        }
        Ok(())
    }

    /// Chooses the node of the next attempt. It returns the epoch for a direct request, or else 0.
    pub fn route(&mut self, document: Option<(&str, &Id)>) -> u64 {
        let failed = self.route.take().map(|route| route.node);
        let route = self.cluster.route(document.filter(|_| self.failures < MAX_DIRECT), failed.as_ref());
        self.route.insert(route).epoch
    }

    /// Makes one attempt at the chosen node.
    pub async fn attempt(&self, kind: u8, request: &dyn Wire) -> Result<(Response, Arc<Connection>)> {
        let node = &self.route.as_ref().expect("a route is chosen first").node;
        let connection = timeout_at(self.deadline, node.connect(&self.cluster.dialer)).await;
        let connection = connection.map_err(|_| Error::new(Code::TIMEOUT, "timed out while connecting"))??;
        self.check_user()?;
        let response = connection.call(kind, request, self.deadline).await;
        if response.is_err() && connection.is_closed() {
            node.mark_down();
        }
        Ok((response?, connection))
    }

    /// Learns from a transient error and waits. It returns false if there should be no further attempt.
    pub async fn back_off(&mut self, error: &Error) -> bool {
        self.cluster.learn(self.route.as_ref(), error);
        self.faults += u32::from(error.kind() == ErrorKind::Internal);
        self.failures += 1;
        let pause = pause(self.failures).max(Duration::from_millis(error.status.retry_after_millis.min(1000).into()));
        // An attempt that is in flight at the deadline would make the outcome of a write unknown.
        if self.faults >= MAX_FAULTS || Instant::now() + 2 * pause >= self.deadline {
            return false;
        }
        sleep(pause).await;
        true
    }

    /// Sends a request to any node, until it has a final result or the time is up.
    pub async fn run(&mut self, kind: u8, request: &dyn Wire, mode: Mode) -> Result<Response> {
        Ok(self.run_pinned(kind, request, mode).await?.0)
    }

    /// Like `run`, and also returns the connection that has served the request.
    pub async fn run_pinned(
        &mut self,
        kind: u8,
        request: &dyn Wire,
        mode: Mode,
    ) -> Result<(Response, Arc<Connection>)> {
        let mut in_doubt = false;
        loop {
            self.route(None);
            let error = match self.attempt(kind, request).await {
                Ok(served) => return Ok(served),
                Err(error) => error,
            };
            in_doubt |= mode == Mode::Write && error.leaves_doubt();
            if !error.is_transient() || !self.back_off(&error).await {
                let undecided = in_doubt && kind == msg::SESSION_WRITE && !error.is_decisive_for_session_write();
                return Err(if undecided { error.into_unknown() } else { error.conclude(in_doubt) });
            }
        }
    }
}
