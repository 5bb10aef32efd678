//! Connection options, and their form as a URL.

use std::{fmt, path::PathBuf, str::FromStr, sync::Arc, time::Duration};

use futures_util::future::{BoxFuture, FutureExt};

use crate::{Code, Error, Result};

/// How to connect. Parse a URL such as `idb://ada@db1,db2:7400/?password_file=ada.txt`, then change fields.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Options {
    /// Some nodes, as `host:port`. The client discovers the others.
    pub hosts: Vec<String>,
    /// The time limit of each operation, with all its retries. Zero means none. The default is 30 seconds.
    pub timeout: Duration,
    /// The time limit of [`Client::connect`](crate::Client::connect). The default is 5 seconds.
    pub connect_timeout: Duration,
    /// A node that owes responses is pinged after this much silence, and given up after twice as much.
    /// The default is 1 second.
    pub silence: Duration,
    /// Connections per node, 1 to 64. The default is 1.
    pub connections: usize,
    /// Rejects the nodes of any other cluster.
    pub cluster: Option<String>,
    /// The client's name in server logs.
    pub name: String,
    /// The nodes of this region get the queries, while one of them is reachable.
    pub region: Option<String>,
    /// The user to log in as, with `password`.
    pub user: Option<String>,
    /// The user's password.
    pub password: Option<Secret>,
    /// An API key or OpenID Connect token. It is requested again before it expires.
    pub token: Option<Secret>,
    /// Uses TLS and trusts the system's CAs. Each of the following options also enables TLS.
    pub tls: bool,
    /// A PEM file with the CAs to trust instead.
    pub tls_ca: Option<PathBuf>,
    /// A PEM file with the client's certificate.
    pub tls_cert: Option<PathBuf>,
    /// A PEM file with that certificate's key.
    pub tls_key: Option<PathBuf>,
}

fn invalid(problem: impl fmt::Display) -> Error {
    Error::new(Code::BAD_REQUEST, format!("invalid connection options: {problem}"))
}

impl Options {
    pub(crate) fn uses_tls(&self) -> bool {
        self.tls || self.tls_ca.is_some() || self.tls_cert.is_some() || self.tls_key.is_some()
    }

    pub(crate) fn take_credentials(&mut self) -> Option<Credentials> {
        match self.user.take().zip(self.password.take()) {
            Some((user, password)) => Some(Credentials::Password(user, password)),
            None => self.token.take().map(Credentials::Token),
        }
    }

    pub(crate) fn validate(&self) -> Result<()> {
        let rules = [
            (!self.hosts.is_empty(), "there is no host"),
            ((1..=64).contains(&self.connections), "connections must be 1 to 64"),
            (!self.silence.is_zero(), "silence must be positive"),
            (self.user.is_some() == self.password.is_some(), "set both a user and a password or password_file"),
            (self.user.is_none() || self.token.is_none(), "set either a user or a token"),
        ];
        rules.into_iter().try_for_each(|(holds, problem)| if holds { Ok(()) } else { Err(invalid(problem)) })
    }

    fn set(&mut self, name: &str, value: String) -> Result<(), Box<dyn std::error::Error>> {
        match name {
            "timeout" => self.timeout = humantime::parse_duration(&value)?,
            "connect_timeout" => self.connect_timeout = humantime::parse_duration(&value)?,
            "silence" => self.silence = humantime::parse_duration(&value)?,
            "connections" => self.connections = value.parse()?,
            "cluster" => self.cluster = Some(value),
            "name" => self.name = value,
            "region" => self.region = Some(value),
            "token" => self.token = Some(value.into()),
            "password_file" => self.password = Some(Secret::from_file(value)),
            "token_file" => self.token = Some(Secret::from_file(value)),
            "tls" => self.tls = value == "1" || value != "0" && value.to_lowercase().parse()?,
            "tls_ca" => self.tls_ca = Some(value.into()),
            "tls_cert" => self.tls_cert = Some(value.into()),
            "tls_key" => self.tls_key = Some(value.into()),
            _ => return Err("unknown option".into()),
        }
        Ok(())
    }
}

impl FromStr for Options {
    type Err = Error;

    fn from_str(url: &str) -> Result<Self> {
        let rest = url.strip_prefix("idb://").unwrap_or(url);
        let (authority, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (user, hosts) = authority.split_once('@').map_or((None, authority), |(user, hosts)| (Some(user), hosts));
        let mut login = user.into_iter().flat_map(|user| user.splitn(2, ':')).map(unescape);
        let user = login.next().transpose()?;
        let password = login.next().transpose()?.map(Secret::from);
        let has = |name| query.split('&').any(|pair| pair.starts_with(name));
        if password.is_some() && has("password_file=") || has("token=") && has("token_file=") {
            return Err(invalid("the URL has both a password or token and a file for it"));
        }
        // Errors end up in logs, and a password may contain any separator, so they repeat no part of such a URL.
        let has_password =
            rest.rsplit_once('@').is_some_and(|(before, _)| before.to_lowercase().replace("%3a", ":").contains(':'));
        let reject = |problem: String| {
            invalid(if has_password { "the URL is malformed (percent-encode its password)" } else { &problem })
        };
        if authority.contains("://") || user.as_ref().is_some_and(|user| user.contains(':')) {
            return Err(reject("the scheme must be idb".into()));
        }
        let hosts = hosts.strip_suffix('/').unwrap_or(hosts).split(',').map(str::trim).filter(|host| !host.is_empty());
        let hosts = hosts.map(|host| with_port(host).ok_or_else(|| reject(format!("{host:?} is not host:port"))));
        let mut options = Self {
            hosts: hosts.collect::<Result<_>>()?,
            timeout: Duration::from_secs(30),
            connect_timeout: Duration::from_secs(5),
            silence: Duration::from_secs(1),
            connections: 1,
            cluster: None,
            name: "idb-rust".into(),
            region: None,
            user,
            password,
            token: None,
            tls: false,
            tls_ca: None,
            tls_cert: None,
            tls_key: None,
        };
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            options
                .set(name, unescape(&value.replace('+', " "))?)
                .map_err(|error| reject(format!("{name}: {error}")))?;
        }
        Ok(options)
    }
}

fn unescape(text: &str) -> Result<String> {
    percent_encoding::percent_decode_str(text).decode_utf8().map(Into::into).map_err(invalid)
}

fn with_port(host: &str) -> Option<String> {
    let (name, port) = host.rsplit_once(':').filter(|_| !host.ends_with(']')).unwrap_or((host, "7400"));
    let is_ipv6 = name.starts_with('[') && name.ends_with(']');
    let is_valid = !name.is_empty() && !name.contains(['/', '@']) && (is_ipv6 || !name.contains(':'));
    port.parse::<std::num::NonZeroU16>().ok().filter(|_| is_valid).map(|port| format!("{name}:{port}"))
}

/// What a client logs in with.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Credentials {
    /// A user's name and password.
    Password(String, Secret),
    /// An API key or OpenID Connect token.
    Token(Secret),
}

impl Credentials {
    /// A user's name and password.
    pub fn password(user: impl Into<String>, password: impl Into<Secret>) -> Self {
        Self::Password(user.into(), password.into())
    }

    /// An API key or OpenID Connect token.
    pub fn token(token: impl Into<Secret>) -> Self {
        Self::Token(token.into())
    }
}

/// A password or token, which is requested for each login. It converts from a string.
#[derive(Clone)]
pub struct Secret(Arc<dyn Fn() -> BoxFuture<'static, Result<String, String>> + Send + Sync>);

impl Secret {
    /// Calls a function, such as one that asks an identity provider.
    pub fn from_fn<F, E>(provide: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<String, E>> + Send + 'static,
        E: fmt::Display,
    {
        Self(Arc::new(move || provide().map(|secret| secret.map_err(|error| error.to_string())).boxed()))
    }

    /// Reads a file, without its final line break.
    pub fn from_file(path: impl Into<PathBuf>) -> Self {
        let path = path.into();
        Self::from_fn(move || {
            let text = std::fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()));
            std::future::ready(text.map(|text| text.trim_end_matches(['\r', '\n']).to_owned()))
        })
    }

    pub(crate) async fn get(&self) -> Result<String> {
        (self.0)().await.map_err(|error| Error::new(Code::NOT_LOGGED_IN, format!("no credentials: {error}")))
    }
}

impl<T: Into<String>> From<T> for Secret {
    fn from(secret: T) -> Self {
        let secret = secret.into();
        Self::from_fn(move || std::future::ready(Ok::<_, String>(secret.clone())))
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(…)")
    }
}
