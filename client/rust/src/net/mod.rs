//! The protocol: codecs, connections, routing and the retry loop.

mod call;
pub(crate) mod cluster;
pub(crate) mod codec;
pub(crate) mod connection;
mod dial;
#[rustfmt::skip]
#[allow(dead_code)]
#[path = "messages_gen.rs"]
pub(crate) mod msg;
mod tls;

pub(crate) use call::{Call, Mode, deadline_after, pause};
pub(crate) use cluster::Cluster;
pub(crate) use connection::{Connection, Response};

/// Locks state that stays valid if its holder panics.
pub(crate) fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

pub(crate) fn random() -> [u8; 16] {
    ring::rand::generate(&ring::rand::SystemRandom::new()).expect("the system has a random source").expose()
}
