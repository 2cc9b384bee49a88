//! An object store in a bucket, through the `object_store` crate.
//!
//! Requests run on the tier's own threads, so that signing and TLS do not delay the caller's event
//! loop. Dropping a request's future cancels it.

use std::error::Error;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use object_store::path::Path;
use object_store::{GetOptions, GetRange, PutMode, PutOptions};
use tokio::sync::oneshot;

use milena_net::Network;

use super::cloud_client::{self, Client, Variables};
use super::config::{CloudConfig, InvalidStore, Service};
use super::{LIST_KEYS_MAX, ObjectInfo, ObjectStore, StoreFuture};
use crate::TierError;

/// The maximum length of a server's message in an error, in characters.
const DETAIL_CHARS_MAX: usize = 300;

/// A request that keeps making progress may take this many times the request timeout.
const SLOW_REQUEST_FACTOR: u32 = 10;

/// Spawns a task on a thread that has a tokio runtime.
pub type Spawn = Arc<dyn Fn(BoxFuture<'static, ()>) + Send + Sync>;

/// A store in a bucket of S3, an S3-compatible server, Google Cloud Storage or Azure.
pub struct CloudStore {
    client: Client,
    prefix: String,
    location: String,
    timeout: Duration,
    spawn: Spawn,
}

impl fmt::Debug for CloudStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.location)
    }
}

impl CloudStore {
    /// Creates the store. It does not contact the server.
    pub fn new(
        config: &CloudConfig,
        network: Arc<dyn Network>,
        variables: Variables<'_>,
        spawn: Spawn,
    ) -> Result<CloudStore, InvalidStore> {
        let scheme = match config.service {
            Service::S3(_) => "s3",
            Service::Gcs(_) => "gs",
            Service::Azure { .. } => "az",
        };
        let location = format!("{scheme}://{}/{}", config.bucket, config.prefix);
        Ok(CloudStore {
            client: cloud_client::build(config, network, variables)?,
            prefix: config.prefix.clone(),
            location: location.trim_end_matches('/').to_owned(),
            timeout: config.timeout * SLOW_REQUEST_FACTOR,
            spawn,
        })
    }

    /// Keys contain no characters that `Path::from` would escape.
    fn path(&self, key: &str) -> Path {
        Path::from(format!("{}{key}", self.prefix))
    }

    async fn run<T: Send + 'static>(
        &self,
        key: &str,
        request: BoxFuture<'static, object_store::Result<T>>,
    ) -> Result<T, TierError> {
        let (mut result_tx, result_rx) = oneshot::channel();
        let timeout = self.timeout;
        (self.spawn)(Box::pin(async move {
            let result = tokio::select! {
                biased;
                () = result_tx.closed() => return,
                result = tokio::time::timeout(timeout, request) => result,
            };
            // The caller may have been cancelled.
            let _ = result_tx.send(result);
        }));
        match result_rx.await.map_err(|_| TierError::Stopped)? {
            Ok(result) => result.map_err(|error| self.classify(key, &error)),
            Err(_) => Err(TierError::Unavailable {
                store: self.location.clone(),
                detail: format!("a request did not complete within {timeout:?}"),
            }),
        }
    }

    fn classify(&self, key: &str, error: &object_store::Error) -> TierError {
        let store = self.location.clone();
        let Failure {
            status,
            code,
            detail,
        } = Failure::of(error);
        match (status, code.as_str()) {
            (_, "NoSuchBucket" | "ContainerNotFound") => TierError::NoBucket { store },
            (Some(404), _) if !key.ends_with('/') => TierError::NotFound {
                key: self.location_of(key),
            },
            (Some(416), _) => TierError::Corrupt {
                key: self.location_of(key),
                detail: "it is truncated".to_owned(),
            },
            (Some(507), _) | (_, "QuotaExceeded" | "XMinioAdminBucketQuotaExceeded") => {
                TierError::Full { store }
            }
            (Some(401 | 403), _) | (_, "ExpiredToken" | "InvalidToken") => {
                TierError::Denied { store, detail }
            }
            _ => TierError::Unavailable { store, detail },
        }
    }
}

impl ObjectStore for CloudStore {
    fn location(&self) -> &str {
        &self.location
    }

    fn put<'a>(&'a self, key: &'a str, bytes: Bytes) -> StoreFuture<'a, ()> {
        let client = Arc::clone(&self.client);
        let path = self.path(key);
        let request = async move {
            let options = PutOptions::default();
            client.put_opts(&path, bytes.into(), options).await?;
            Ok(())
        };
        Box::pin(self.run(key, Box::pin(request)))
    }

    fn put_if_absent<'a>(&'a self, key: &'a str, bytes: Bytes) -> StoreFuture<'a, bool> {
        let client = Arc::clone(&self.client);
        let path = self.path(key);
        let request = async move {
            match client
                .put_opts(&path, bytes.into(), PutMode::Create.into())
                .await
            {
                Err(object_store::Error::AlreadyExists { .. }) => Ok(false),
                result => result.map(|_| true),
            }
        };
        Box::pin(self.run(key, Box::pin(request)))
    }

    fn get<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> StoreFuture<'a, Bytes> {
        let client = Arc::clone(&self.client);
        let path = self.path(key);
        let options = GetOptions {
            range: range.map(GetRange::Bounded),
            ..GetOptions::default()
        };
        let request = async move { client.get_opts(&path, options).await?.bytes().await };
        Box::pin(self.run(key, Box::pin(request)))
    }

    fn list<'a>(
        &'a self,
        prefix: &'a str,
        after: Option<&'a str>,
    ) -> StoreFuture<'a, Vec<ObjectInfo>> {
        let directory = self.path(prefix);
        let mut listing = match after {
            Some(after) => self
                .client
                .list_with_offset(Some(&directory), &self.path(after)),
            None => self.client.list(Some(&directory)),
        };
        let root = self.prefix.clone();
        let after = after.unwrap_or_default().to_owned();
        let request = async move {
            let mut objects = Vec::new();
            while objects.len() < LIST_KEYS_MAX
                && let Some(object) = listing.try_next().await?
            {
                // Some servers ignore the start key, and list from the beginning.
                if let Some(key) = object.location.as_ref().strip_prefix(&root)
                    && key > after.as_str()
                {
                    objects.push(ObjectInfo {
                        key: key.to_owned(),
                        size: object.size,
                    });
                }
            }
            Ok(objects)
        };
        Box::pin(self.run(prefix, Box::pin(request)))
    }

    fn delete(&self, keys: Vec<String>) -> StoreFuture<'_, ()> {
        let paths: Vec<_> = keys.iter().map(|key| Ok(self.path(key))).collect();
        let mut results = self.client.delete_stream(stream::iter(paths).boxed());
        let request = async move {
            while let Some(result) = results.next().await {
                match result {
                    Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                    Err(error) => return Err(error),
                }
            }
            Ok(())
        };
        Box::pin(self.run("/", Box::pin(request)))
    }
}

/// The cause of a failed request.
struct Failure {
    status: Option<u16>,
    /// The error code in the response body.
    code: String,
    detail: String,
}

impl Failure {
    /// Extracts the cause from the innermost error, because the crate's HTTP error types are
    /// private. The URL and the rest of a response body are dropped: they can contain tokens.
    fn of(error: &object_store::Error) -> Failure {
        let mut cause: &dyn Error = error;
        while let Some(source) = cause.source() {
            cause = source;
        }
        let text = cause.to_string();
        let Some((_, response)) = text.split_once("status code: ") else {
            return Failure {
                status: None,
                code: String::new(),
                detail: printable(&text),
            };
        };
        let (status, body) = response.split_once(':').unwrap_or((response, ""));
        let code = element(body, "Code");
        let parts = [status, code, element(body, "Message")];
        let parts: Vec<&str> = parts.into_iter().filter(|part| !part.is_empty()).collect();
        Failure {
            status: status.get(..3).and_then(|digits| digits.parse().ok()),
            code: code.to_owned(),
            detail: printable(&parts.join(": ")),
        }
    }
}

/// Returns the text of the first XML element with this name, or an empty string.
fn element<'a>(xml: &'a str, name: &str) -> &'a str {
    xml.split_once(&format!("<{name}>"))
        .and_then(|(_, rest)| rest.split_once('<'))
        .map_or("", |(text, _)| text)
}

fn printable(text: &str) -> String {
    text.chars()
        .map(|c| if c.is_ascii_graphic() { c } else { ' ' })
        .take(DETAIL_CHARS_MAX)
        .collect()
}
