use std::fmt;

use crate::RequestId;
use crate::net::msg;

/// The result of an operation.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The stable number of an error. The manual's error reference explains each one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Code(pub u16);

/// The class of an error, which tells what to do about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The request or an option is invalid, or a document does not fit its Rust type.
    Invalid,
    /// The certificate or login was rejected, or the user lacks a permission.
    Unauthorized,
    /// The document, collection, index or history does not exist.
    NotFound,
    /// The write conflicts with stored data or another transaction, and had no effect.
    Conflict,
    /// The request exceeds a limit, and had no effect.
    LimitExceeded,
    /// The operation had no effect before its timeout, and can be retried.
    Unavailable,
    /// **The write may have been applied, or may still be.** See [`Error::request_id`].
    OutcomeUnknown,
    /// A server fault during a read.
    Internal,
}

/// An error of the server or the client.
#[derive(Clone)]
pub struct Error {
    pub(crate) status: Box<msg::Error>,
    pub(crate) request_id: Option<RequestId>,
}

impl Error {
    pub(crate) fn new(code: Code, message: impl fmt::Display) -> Self {
        Self::from_status(Box::new(msg::Error { code: code.0, message: message.to_string(), ..Default::default() }))
    }

    pub(crate) fn from_status(mut status: Box<msg::Error>) -> Self {
        // The server's advice names the options of the command line and of Go.
        if let Some((problem, _)) = status.message.split_once("(CLI: IDB_USER ") {
            status.message = format!("{problem}(call Client::login, or set a token or a user in the Options)");
        }
        status.message = status.message.replace("raise TxTimeout", "raise TransactionBuilder::timeout");
        Self { status, request_id: None }
    }

    /// Turns the optional error in a response into a result.
    pub(crate) fn check(status: Option<Box<msg::Error>>) -> Result<()> {
        status.map_or(Ok(()), |status| Err(Self::from_status(status)))
    }

    /// The error's code, such as [`Code::VERSION_CONFLICT`].
    pub fn code(&self) -> Code {
        Code(self.status.code)
    }

    /// The error's class.
    pub fn kind(&self) -> ErrorKind {
        match self.status.code {
            140..=149 => ErrorKind::Unauthorized,
            0..=199 | 506 => ErrorKind::Invalid,
            200..=299 => ErrorKind::NotFound,
            300..=399 => ErrorKind::Conflict,
            400..=499 => ErrorKind::LimitExceeded,
            600 => ErrorKind::OutcomeUnknown,
            500..=699 => ErrorKind::Unavailable,
            _ => ErrorKind::Internal,
        }
    }

    /// The current version of the document or stream, after a version conflict or a duplicate insert.
    pub fn current_version(&self) -> Option<u64> {
        matches!(self.code(), Code::VERSION_CONFLICT | Code::ALREADY_EXISTS).then_some(self.status.version)
    }

    /// The request ID of a failed write by ID. Pass it to [`Write::request_id`](crate::Write::request_id)
    /// to resolve an unknown outcome.
    pub fn request_id(&self) -> Option<RequestId> {
        self.request_id
    }

    /// Whether another attempt may succeed.
    pub(crate) fn is_transient(&self) -> bool {
        matches!(self.status.code, 404 | 406 | 500..=505 | 507..=600 | 700..)
    }

    /// Whether the attempt of a write that got this error may have taken effect.
    pub(crate) fn leaves_doubt(&self) -> bool {
        matches!(self.status.code, 600 | 700..)
    }

    /// Whether the error also holds for earlier attempts: the log decided it, or every attempt fails alike.
    pub(crate) fn is_decisive(&self) -> bool {
        matches!(self.status.code, 100 | 102..=106 | 108..=111 | 120 | 200 | 202..=204 | 220 | 230 | 231)
            || matches!(self.status.code, 300..=303 | 305..=310 | 312 | 316..=318 | 330 | 331 | 400 | 401 | 403 | 407..=410)
    }

    /// Like `is_decisive`, for a write by filter or an append, most of whose rejections are not recorded.
    pub(crate) fn is_decisive_for_session_write(&self) -> bool {
        self.is_decisive() && matches!(self.status.code, ..200 | 300 | 400..=403)
    }

    /// Turns the error of the last attempt into that of the operation. `in_doubt` says that an attempt
    /// of a write may have taken effect.
    pub(crate) fn conclude(self, in_doubt: bool) -> Self {
        if in_doubt && !self.is_decisive() {
            self.into_unknown()
        } else if self.code() == Code::OUTCOME_UNKNOWN {
            Self::new(Code::UNAVAILABLE, &self.status.message)
        } else {
            self
        }
    }

    pub(crate) fn into_unknown(self) -> Self {
        Self::new(Code::OUTCOME_UNKNOWN, format_args!("the write may have been applied: {}", self.status.message))
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (code {})", self.status.message, self.status.code)
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {self}", self.kind())
    }
}

impl std::error::Error for Error {}
