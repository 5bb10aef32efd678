use std::sync::{Arc, Mutex};
use std::{fmt, time::Duration};

use serde::{Serialize, de::DeserializeOwned};

use crate::live::LiveSet;
use crate::net::codec::{Raw, Wire};
use crate::net::{Call, Cluster, Mode, Response, lock, msg};
use crate::value::{encode, from_bytes, to_value};
use crate::{Code, Collection, Credentials, Error, ErrorKind, EventStore, Options, RequestId, Result};
use crate::{TransactionBuilder, collection::Scope};

/// How long a node may hold a request for changes.
pub(crate) const POLL_MILLIS: u32 = 20_000;
pub(crate) const POLL_TIMEOUT: Duration = Duration::from_secs(60);

/// A handle of a cluster. Clones share its connections, which close when the last handle is dropped.
#[derive(Clone)]
pub struct Client {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) live: Arc<Mutex<LiveSet>>,
    pub(crate) timeout: Duration,
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Client").field(&self.cluster.dialer.options.hosts).finish()
    }
}

impl Client {
    /// Connects to a URL such as `idb://db1:7400,db2:7400`. [`Options`] lists its parameters.
    pub async fn connect(url: &str) -> Result<Self> {
        Self::with_options(url.parse()?).await
    }

    /// Connects with options.
    pub async fn with_options(mut options: Options) -> Result<Self> {
        options.validate()?;
        let timeout = options.timeout;
        let credentials = options.take_credentials();
        Ok(Self { timeout, cluster: Cluster::connect(options, credentials).await?, live: Arc::default() })
    }

    /// Changes the user of this client and its clones. Requests in flight fail, and live queries continue with
    /// the new user's results. If the credentials are rejected, the client is logged out.
    pub async fn login(&self, credentials: Credentials) -> Result<()> {
        let login = self.change_user(Some(credentials));
        let result = self.read(msg::TOPOLOGY, &msg::TopologyRequest::default()).await;
        let rejected = result.as_ref().is_err_and(|error| error.code() == Code::NOT_LOGGED_IN);
        if rejected && login == self.cluster.dialer.login_number() {
            self.logout();
        }
        result.map(drop)
    }

    /// Discards the password or token. A client certificate still applies.
    pub fn logout(&self) {
        self.change_user(None);
    }

    fn change_user(&self, credentials: Option<Credentials>) -> u64 {
        let mut live = lock(&self.live);
        live.discard_results();
        self.cluster.dialer.set_credentials(credentials)
    }

    /// Connects another client with the same options, such as for the user of one HTTP request.
    pub async fn as_user(&self, credentials: Credentials) -> Result<Self> {
        let cluster = Cluster::connect(self.cluster.dialer.options.clone(), Some(credentials)).await?;
        Ok(Self { timeout: self.timeout, cluster, live: Arc::default() })
    }

    /// A handle whose operations have another time limit.
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout, ..self.clone() }
    }

    /// A collection whose documents are `T`s. The first write creates it.
    pub fn collection<T>(&self, name: &str) -> Collection<T> {
        Collection::new(self.scope(name))
    }

    /// A collection of event streams whose data are `T`s.
    pub fn events<T>(&self, name: &str) -> EventStore<T> {
        EventStore::new(self.scope(name))
    }

    /// Prepares a transaction.
    pub fn transaction(&self) -> TransactionBuilder {
        TransactionBuilder::new(self.clone())
    }

    /// Runs the stored procedure `PLUGIN.PROCEDURE` as one transaction on the server. A retry is applied once.
    pub async fn call<T: DeserializeOwned>(&self, name: &str, input: &impl Serialize) -> Result<T> {
        let (input, request_id) = (Raw(encode(to_value(input)?)), self.request_id().to_wire());
        let request = msg::CallRequest { name: name.into(), input, request_id, ..Default::default() };
        let reply: msg::CallReply = self.write(msg::CALL, &request).await?.single().map_err(Error::into_unknown)?;
        self.cluster.clock().observe(reply.time);
        from_bytes(if reply.result.0.is_empty() { &[0xc0] } else { &reply.result.0 })
    }

    /// A new ID for [`Write::request_id`](crate::Write::request_id). It is valid for 15 minutes.
    pub fn request_id(&self) -> RequestId {
        self.cluster.request_id()
    }

    /// The names of all collections and views.
    pub async fn collection_names(&self) -> Result<Vec<String>> {
        let reply: msg::DescribeReply = self.read(msg::DESCRIBE, &msg::DescribeRequest::default()).await?.single()?;
        Ok(reply.descriptors.into_iter().map(|descriptor| descriptor.collection.name).collect())
    }

    pub(crate) fn scope(&self, name: &str) -> Scope {
        Scope { client: self.clone(), name: name.into(), transaction: None }
    }

    pub(crate) fn attempts(&self) -> Call<'_> {
        Call::new(&self.cluster, self.timeout)
    }

    pub(crate) async fn read(&self, kind: u8, request: &dyn Wire) -> Result<Response> {
        self.attempts().run(kind, request, Mode::Read).await
    }

    pub(crate) async fn write(&self, kind: u8, request: &dyn Wire) -> Result<Response> {
        self.attempts().run(kind, request, Mode::Write).await
    }

    /// Sends a read. One that waits at the node for changes has no timeout, and so outlasts any outage.
    pub(crate) async fn poll(&self, kind: u8, request: &dyn Wire, wait_millis: u32) -> Result<Response> {
        if wait_millis == 0 {
            return self.read(kind, request).await;
        }
        loop {
            match Call::new(&self.cluster, POLL_TIMEOUT).run(kind, request, Mode::Read).await {
                Err(error) if error.is_transient() && error.kind() != ErrorKind::Internal => {}
                result => return result,
            }
        }
    }
}
