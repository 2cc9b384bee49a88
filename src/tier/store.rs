//! The object store abstraction and its implementations.

mod aws_identity;
mod cloud;
mod cloud_client;
mod config;
mod directory;
mod google_instance;
mod http;
mod proxy;
#[cfg(any(test, feature = "test-support"))]
mod seeded;
#[cfg(test)]
mod tests;

use std::fmt;
use std::ops::Range;

use bytes::Bytes;
use futures_util::future::BoxFuture;

use crate::TierError;

pub use aws_identity::AwsIdentity;
pub use cloud::{CloudStore, Spawn};
pub use cloud_client::Variables;
pub use config::{CloudConfig, InvalidStore, StoreConfig};
pub use directory::DirectoryStore;
#[cfg(any(test, feature = "test-support"))]
pub use seeded::{SeededStore, StoreFaults};

/// The maximum number of objects that [`ObjectStore::list`] returns.
pub const LIST_KEYS_MAX: usize = 1000;

/// The result of a request to a store.
pub type StoreFuture<'a, T> = BoxFuture<'a, Result<T, TierError>>;

/// An entry of a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectInfo {
    /// The key, relative to the root of the store.
    pub key: String,
    /// The size in bytes.
    pub size: u64,
}

/// A flat namespace of immutable objects. Conditional writes are not required, because some
/// S3-compatible servers ignore them.
pub trait ObjectStore: Send + Sync + fmt::Debug {
    /// Returns the URL of the store without a trailing slash, for messages.
    fn location(&self) -> &str;

    /// Writes an object atomically and durably.
    fn put<'a>(&'a self, key: &'a str, bytes: Bytes) -> StoreFuture<'a, ()>;

    /// Like [`Self::put`], but returns `false` if the object exists. Some servers overwrite it anyway.
    fn put_if_absent<'a>(&'a self, _key: &'a str, _bytes: Bytes) -> StoreFuture<'a, bool> {
        Box::pin(std::future::ready(Err(TierError::Unavailable {
            store: self.location().to_owned(),
            detail: "it has no conditional writes".to_owned(),
        })))
    }

    /// Reads an object or a range of it. The result is shorter than the range if the object is.
    fn get<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> StoreFuture<'a, Bytes>;

    /// Lists the first [`LIST_KEYS_MAX`] objects under `prefix` whose keys sort after `after`, in
    /// key order. The prefix ends with a slash.
    fn list<'a>(
        &'a self,
        prefix: &'a str,
        after: Option<&'a str>,
    ) -> StoreFuture<'a, Vec<ObjectInfo>>;

    /// Deletes objects. A missing object is not an error.
    fn delete(&self, keys: Vec<String>) -> StoreFuture<'_, ()>;

    /// Removes the directories under a prefix that will never be used again, if the store has any.
    fn remove_empty_prefix<'a>(&'a self, _prefix: &'a str) -> StoreFuture<'a, ()> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Returns the URL of an object, for messages.
    fn location_of(&self, key: &str) -> String {
        format!("{}/{key}", self.location())
    }
}

/// Iterates over all objects under a prefix, one page at a time.
pub(crate) struct Listing<'a> {
    store: &'a dyn ObjectStore,
    prefix: &'a str,
    after: Option<String>,
    is_finished: bool,
}

impl<'a> Listing<'a> {
    pub(crate) fn new(store: &'a dyn ObjectStore, prefix: &'a str) -> Listing<'a> {
        Listing {
            store,
            prefix,
            after: None,
            is_finished: false,
        }
    }

    /// Skips the keys up to `key`.
    pub(crate) fn after(self, key: String) -> Listing<'a> {
        let after = Some(key);
        Listing { after, ..self }
    }

    pub(crate) async fn next_page(&mut self) -> Result<Option<Vec<ObjectInfo>>, TierError> {
        if self.is_finished {
            return Ok(None);
        }
        let objects = self.store.list(self.prefix, self.after.as_deref()).await?;
        let last = objects.last().map(|object| object.key.clone());
        if last.is_some() && last <= self.after {
            return Err(ignores_start_key(self.store));
        }
        self.is_finished = objects.len() < LIST_KEYS_MAX;
        self.after = last;
        Ok(Some(objects))
    }

    /// Returns all remaining objects.
    pub(crate) async fn all(mut self) -> Result<Vec<ObjectInfo>, TierError> {
        let mut all = Vec::new();
        while let Some(objects) = self.next_page().await? {
            all.extend(objects);
        }
        Ok(all)
    }
}

/// Returns the error for a listing that cannot be continued, and so must not count as complete.
pub(crate) fn ignores_start_key(store: &dyn ObjectStore) -> TierError {
    TierError::Unavailable {
        store: store.location().to_owned(),
        detail: "the server ignores the start key of a listing".to_owned(),
    }
}
