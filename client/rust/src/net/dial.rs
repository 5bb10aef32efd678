//! Opening a connection: TCP, TLS, Hello and login.

use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, Mutex, Weak};
use std::{num::NonZeroU32, time::Duration};

use base64::prelude::{BASE64_STANDARD, Engine};
use ring::{digest, hmac, pbkdf2};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_rustls::{TlsConnector, rustls};

use super::cluster::Clock;
use super::{Connection, deadline_after, lock, msg, random, tls};
use crate::{Code, Credentials, Error, Options, Result, Secret};

const PROTOCOL: u32 = 2;
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Dialer {
    pub options: Options,
    pub clock: Clock,
    /// The cluster that all nodes must belong to: the configured one, or the first that responds.
    expected: Mutex<ExpectedCluster>,
    login: Mutex<Login>,
    /// Counts the changes of the user. It is written while `login` is locked.
    login_number: AtomicU64,
}

#[derive(Clone)]
struct ExpectedCluster {
    id: String,
    dev_port: u32,
}

/// The current credentials, and the connections that have used them.
struct Login {
    credentials: Option<Credentials>,
    connections: Vec<Weak<Connection>>,
}

impl Dialer {
    pub fn new(options: Options, credentials: Option<Credentials>, clock: Clock) -> Self {
        let expected = Mutex::new(ExpectedCluster { id: options.cluster.clone().unwrap_or_default(), dev_port: 0 });
        let login = Mutex::new(Login { credentials, connections: Vec::new() });
        Self { options, clock, expected, login, login_number: 0.into() }
    }

    pub fn login_number(&self) -> u64 {
        self.login_number.load(SeqCst)
    }

    /// Closes all connections, and returns the new login number.
    pub fn set_credentials(&self, credentials: Option<Credentials>) -> u64 {
        let mut login = lock(&self.login);
        login.credentials = credentials;
        for connection in login.connections.drain(..).filter_map(|weak| weak.upgrade()) {
            connection.close("the client's user changed");
        }
        self.login_number.fetch_add(1, SeqCst) + 1
    }

    /// Returns the credentials of a new connection, which closes when they change.
    fn register(&self, connection: &Arc<Connection>) -> Option<Credentials> {
        let mut login = lock(&self.login);
        login.connections.retain(|weak| weak.strong_count() > 0);
        login.connections.push(Arc::downgrade(connection));
        login.credentials.clone()
    }

    /// Adopts the first cluster that responds, or the one that has replaced it after a restart of `idb dev`.
    fn identify(&self, hello: msg::HelloReply) {
        let mut expected = lock(&self.expected);
        if expected.id.is_empty() || expected.dev_port != 0 && expected.dev_port == hello.dev_port {
            *expected = ExpectedCluster { id: hello.cluster_id, dev_port: hello.dev_port };
        }
    }

    pub async fn dial(self: Arc<Self>, address: String) -> Result<Arc<Connection>> {
        let limit = DIAL_TIMEOUT.max(self.options.silence.saturating_mul(2));
        let timed_out = |_| Error::new(Code::UNAVAILABLE, format!("{address}: connecting timed out"));
        let connection = Arc::new(timeout(limit, self.open(&address)).await.map_err(timed_out)??);
        // No request of the caller was sent, so a lost connection leaves no doubt.
        let greeted = timeout(LOGIN_TIMEOUT, self.greet(&connection)).await.map_err(timed_out)?;
        greeted.map_err(|error| {
            if error.leaves_doubt() { Error::new(Code::UNAVAILABLE, error.status.message) } else { error }
        })?;
        Ok(connection)
    }

    async fn open(&self, address: &str) -> Result<Connection> {
        let failed = |code, cause: &dyn std::fmt::Display| Error::new(code, format!("{address}: {cause}"));
        let stream = TcpStream::connect(address).await.map_err(|error| failed(Code::UNAVAILABLE, &error))?;
        _ = stream.set_nodelay(true);
        if !self.options.uses_tls() {
            return Ok(Connection::start(stream, address, self.options.silence));
        }
        let config =
            tls::config(&self.options).map_err(|error| Error::new(Code::BAD_REQUEST, format!("TLS: {error}")))?;
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
        let name = host.to_owned().try_into().map_err(|error| failed(Code::BAD_REQUEST, &error))?;
        match TlsConnector::from(Arc::new(config)).connect(name, stream).await {
            Ok(stream) => Ok(Connection::start(stream, address, self.options.silence)),
            Err(error) => {
                let rejected = error.get_ref().is_some_and(|cause| cause.is::<rustls::Error>());
                let code = if rejected { Code::NOT_TRUSTED } else { Code::UNAVAILABLE };
                Err(failed(
                    code,
                    &format_args!("TLS handshake failed: {error} (check tls_ca, and that the node uses TLS)"),
                ))
            }
        }
    }

    async fn greet(&self, connection: &Arc<Connection>) -> Result<()> {
        let expected = lock(&self.expected).clone();
        let hello = msg::Hello {
            magic: "idb".into(),
            min_version: PROTOCOL,
            max_version: PROTOCOL,
            client: self.options.name.clone(),
            cluster_id: expected.id,
            dev_port: expected.dev_port,
            signs: true,
        };
        let response = connection.call(msg::HELLO, &hello, deadline_after(LOGIN_TIMEOUT)).await;
        let reply = match response.and_then(|response| response.single::<msg::HelloReply>()) {
            Ok(reply) if reply.version == PROTOCOL => reply,
            Err(error) if error.code() != Code::BAD_VERSION => return Err(error),
            _ => return Err(Error::new(Code::BAD_VERSION, "this client needs protocol 2 (upgrade all nodes first)")),
        };
        connection.set_limits(&reply);
        self.clock.observe(reply.now);
        self.identify(reply);
        match self.register(connection) {
            Some(Credentials::Token(token)) => {
                let until = send_token(connection, &token).await?;
                tokio::spawn(renew_token(Arc::downgrade(connection), token, until, self.clock.clone()));
            }
            Some(Credentials::Password(user, password)) => scram(connection, &user, &password.get().await?).await?,
            None => {}
        }
        Ok(())
    }
}

async fn login(connection: &Connection, mechanism: &str, payload: &str) -> Result<msg::LoginReply> {
    let request =
        msg::LoginRequest { mechanism: mechanism.into(), payload: payload.as_bytes().into(), ..Default::default() };
    connection.call(msg::LOGIN, &request, deadline_after(LOGIN_TIMEOUT)).await?.single()
}

/// Logs in with a token, and returns its expiry in Unix seconds, or 0.
async fn send_token(connection: &Connection, token: &Secret) -> Result<u64> {
    Ok(login(connection, "BEARER", &token.get().await?).await?.until)
}

async fn renew_token(connection: Weak<Connection>, token: Secret, mut until: u64, clock: Clock) {
    while until != 0 {
        let left = Duration::from_secs(until).saturating_sub(Duration::from_millis(clock.now() >> 16));
        sleep((left - (left / 5).min(Duration::from_secs(60))).max(Duration::from_secs(1))).await;
        let Some(connection) = connection.upgrade().filter(|connection| !connection.is_closed()) else { return };
        if let Ok(Ok(renewed)) = timeout(LOGIN_TIMEOUT, send_token(&connection, &token)).await {
            until = renewed;
        }
    }
}

/// SCRAM-SHA-256 (RFC 7677).
async fn scram(connection: &Connection, user: &str, password: &str) -> Result<()> {
    const MECHANISM: &str = "SCRAM-SHA-256";
    let rejected = |cause: &str| Error::new(Code::NOT_LOGGED_IN, cause);
    let prepare =
        |text| stringprep::saslprep(text).map_err(|_| rejected("the user or password has prohibited characters"));
    let (user, password) = (prepare(user)?.replace('=', "=3D").replace(',', "=2C"), prepare(password)?.into_owned());
    let nonce = BASE64_STANDARD.encode(random());
    let first = format!("n={user},r={nonce}");
    let challenge = login(connection, MECHANISM, &format!("n,,{first}")).await?.payload;
    let challenge = String::from_utf8_lossy(&challenge);
    let field = |name| challenge.split(',').find_map(|part| part.strip_prefix(name));
    let (Some(nonce), Some(Ok(salt)), Some(Ok(iterations))) = (
        field("r=").filter(|combined| combined.starts_with(&nonce)),
        field("s=").map(|salt| BASE64_STANDARD.decode(salt)),
        field("i=").map(str::parse::<NonZeroU32>),
    ) else {
        return Err(rejected("the server's SCRAM challenge is malformed"));
    };
    // Too few make the password cheap to guess from the proof, and too many occupy a thread for hours.
    if !(4096..=10_000_000).contains(&iterations.get()) {
        return Err(rejected("the server's SCRAM iteration count is not between 4,096 and 10,000,000"));
    }
    let derive = tokio::task::spawn_blocking(move || {
        let mut salted = [0; 32];
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, iterations, &salt, password.as_bytes(), &mut salted);
        salted
    });
    let salted = derive.await.map_err(|error| Error::new(Code::UNAVAILABLE, error))?;

    let key = |bytes: &[u8]| hmac::Key::new(hmac::HMAC_SHA256, bytes);
    let last = format!("c=biws,r={nonce}");
    let transcript = format!("{first},{challenge},{last}");
    let client_key = hmac::sign(&key(&salted), b"Client Key");
    let stored_key = digest::digest(&digest::SHA256, client_key.as_ref());
    let signature = hmac::sign(&key(stored_key.as_ref()), transcript.as_bytes());
    let proof: Vec<u8> = client_key.as_ref().iter().zip(signature.as_ref()).map(|(a, b)| a ^ b).collect();
    let verifier = login(connection, MECHANISM, &format!("{last},p={}", BASE64_STANDARD.encode(proof))).await?.payload;
    let verifier = BASE64_STANDARD.decode(verifier.strip_prefix(b"v=").unwrap_or_default()).unwrap_or_default();
    let server_key = hmac::sign(&key(&salted), b"Server Key");
    hmac::verify(&key(server_key.as_ref()), transcript.as_bytes(), &verifier)
        .map_err(|_| rejected("the server does not know the password"))
}
