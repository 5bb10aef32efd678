use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::stream::{self, BoxStream, Stream, StreamExt, TryStreamExt};

use crate::{Result, Timestamp};

/// The results of a query, a feed or a live query, as a [`Stream`]. Dropping a pending `next` loses nothing.
///
/// A result that does not fit its Rust type is an error, after which the stream continues. Any other error ends it.
pub struct Cursor<T> {
    items: BoxStream<'static, Result<T>>,
    time: Timestamp,
}

pub(crate) struct Page<T> {
    pub items: Vec<Result<T>>,
    pub time: u64,
    pub more: bool,
}

impl<T: Send + 'static> Cursor<T> {
    /// Fetches the first page now, and the others on demand. `fetch` returns a page and its own next state.
    pub(crate) async fn open<S, F>(state: S, fetch: fn(S) -> F) -> Result<Self>
    where
        S: Send + 'static,
        F: Future<Output = Result<(Page<T>, S)>> + Send + 'static,
    {
        let (first, state) = fetch(state).await?;
        let rest = stream::unfold(first.more.then_some(state), move |state| async move {
            Some(match fetch(state?).await {
                Ok((page, state)) => (page.items, page.more.then_some(state)),
                Err(error) => (vec![Err(error)], None),
            })
        });
        let items = stream::iter(first.items).chain(rest.flat_map(stream::iter)).fuse().boxed();
        Ok(Self { items, time: Timestamp(first.time) })
    }
}

impl<T> Cursor<T> {
    /// The read timestamp of a query, or the start of a feed or live query. It is zero for a history or events.
    pub fn time(&self) -> Timestamp {
        self.time
    }

    /// The next result, or `None` at the end.
    pub async fn try_next(&mut self) -> Result<Option<T>> {
        self.items.try_next().await
    }

    /// All remaining results.
    pub async fn to_vec(self) -> Result<Vec<T>> {
        self.items.try_collect().await
    }
}

impl<T> Stream for Cursor<T> {
    type Item = Result<T>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.items.poll_next_unpin(cx)
    }
}
