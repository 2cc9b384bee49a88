//! The files of tables, by their URLs. Invariant: nothing outside the warehouse is read or written.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use crate::error::{Result, TableError};
use milena_tier::{LIST_KEYS_MAX, ObjectStore, TierError};

/// A store, with the URL under which query engines reach its root.
#[derive(Clone)]
pub(crate) struct Warehouse {
    store: Arc<dyn ObjectStore>,
    pub(crate) url: String,
}

/// Removes the parts in which engines spell one location differently.
fn normalized(url: &str) -> String {
    match url.split_once(':') {
        Some(("file", path)) => format!("/{}", path.trim_start_matches('/')),
        Some(("s3a" | "s3n", rest)) => format!("s3:{rest}"),
        _ => url.to_owned(),
    }
}

impl Warehouse {
    pub(crate) fn new(store: Arc<dyn ObjectStore>, url: &str) -> Warehouse {
        Warehouse {
            store,
            url: url.trim_end_matches('/').to_owned(),
        }
    }

    pub(crate) fn key(&self, url: &str) -> Result<String> {
        let full = normalized(url);
        let key = full
            .strip_prefix(&normalized(&self.url))
            .and_then(|rest| rest.strip_prefix('/'));
        let key = key.filter(|key| key.split('/').all(|part| !["", ".", ".."].contains(&part)));
        key.map(str::to_owned).ok_or_else(|| {
            TableError::Invalid(format!("{url} is outside the warehouse {}", self.url))
        })
    }

    pub(crate) async fn put(&self, url: &str, bytes: impl Into<Bytes>) -> Result<()> {
        Ok(self.store.put(&self.key(url)?, bytes.into()).await?)
    }

    /// Returns `false` if the file exists.
    pub(crate) async fn create(&self, url: &str, bytes: impl Into<Bytes>) -> Result<bool> {
        Ok(self
            .store
            .put_if_absent(&self.key(url)?, bytes.into())
            .await?)
    }

    pub(crate) async fn get(&self, url: &str) -> Result<Bytes> {
        Ok(self.store.get(&self.key(url)?, None).await?)
    }

    pub(crate) async fn get_range(&self, url: &str, positions: Range<u64>) -> Result<Bytes> {
        Ok(self.store.get(&self.key(url)?, Some(positions)).await?)
    }

    pub(crate) async fn get_if_present(&self, url: &str) -> Result<Option<Bytes>> {
        match self.store.get(&self.key(url)?, None).await {
            Err(TierError::NotFound { .. }) => Ok(None),
            result => Ok(Some(result?)),
        }
    }

    pub(crate) async fn delete(&self, urls: &[String]) -> Result<()> {
        let keys = urls
            .iter()
            .map(|url| self.key(url))
            .collect::<Result<Vec<_>>>()?;
        Ok(self.store.delete(keys).await?)
    }

    /// Visits the URLs under a directory whose paths in it sort after `after`.
    pub(crate) async fn list(
        &self,
        directory: &str,
        after: &str,
        mut visit: impl FnMut(String),
    ) -> Result<()> {
        let prefix = self.key(directory)? + "/";
        let mut after = format!("{prefix}{after}");
        loop {
            let page = self.store.list(&prefix, Some(&after)).await?;
            let is_last = page.len() < LIST_KEYS_MAX;
            for object in page {
                visit(format!("{}/{}", self.url, object.key));
                after = object.key;
            }
            if is_last {
                return Ok(());
            }
        }
    }
}
