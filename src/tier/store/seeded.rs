//! An in-memory object store whose delays and faults are determined by a seed.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::{Bound, Range};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;

use super::{LIST_KEYS_MAX, ObjectInfo, ObjectStore, StoreFuture};
use crate::TierError;
use crate::keys::WRITERS;
use crate::locks::lock;

const LOCATION: &str = "memory://tier";
/// The number of requests that can wait to be repeated.
const REPEATS_MAX: usize = 16;

/// The faults of a [`SeededStore`]. The default has none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StoreFaults {
    /// The maximum delay before a request takes effect, and again before its response.
    pub delay_max: Duration,
    /// The percentage of requests that fail without effect.
    pub fail_percent: u64,
    /// The percentage of requests that take effect and then fail.
    pub lost_response_percent: u64,
    /// The percentage of writes and deletions that take effect again at a later time.
    pub repeat_percent: u64,
    /// The percentage of reads that return a flipped bit.
    pub corrupt_percent: u64,
    /// Whether writes and deletions are denied.
    pub read_only: bool,
    /// Whether deletions are denied.
    pub keeps_objects: bool,
    /// Whether writes fail for lack of space.
    pub full: bool,
}

/// An in-memory store for tests and simulations. Clones share their objects and faults.
///
/// # Panics
/// A write panics if it would replace an object with different content, except a writer's. A write
/// that is repeated may undo the damage of [`SeededStore::tamper`].
#[derive(Clone)]
pub struct SeededStore(Arc<Mutex<State>>);

struct State {
    objects: BTreeMap<String, Bytes>,
    /// The content that was written to the objects that a test has damaged since.
    undamaged: BTreeMap<String, Bytes>,
    faults: StoreFaults,
    random: u64,
    repeats: Vec<Mutation>,
    requests: u64,
}

#[derive(Clone)]
enum Mutation {
    Put(String, Bytes),
    Delete(Vec<String>),
}

impl fmt::Debug for SeededStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(LOCATION)
    }
}

impl SeededStore {
    /// Creates an empty store without faults.
    pub fn new(seed: u64) -> SeededStore {
        SeededStore(Arc::new(Mutex::new(State {
            objects: BTreeMap::new(),
            undamaged: BTreeMap::new(),
            faults: StoreFaults::default(),
            random: seed,
            repeats: Vec::new(),
            requests: 0,
        })))
    }

    /// Replaces the faults.
    pub fn set_faults(&self, faults: StoreFaults) {
        lock(&self.0).faults = faults;
    }

    /// Returns all objects.
    pub fn objects(&self) -> BTreeMap<String, Bytes> {
        lock(&self.0).objects.clone()
    }

    /// Replaces or removes an object, to simulate damage.
    pub fn tamper(&self, key: &str, content: Option<Bytes>) {
        let mut state = lock(&self.0);
        let replaced = match content {
            Some(content) => state.objects.insert(key.to_owned(), content),
            None => state.objects.remove(key),
        };
        if let Some(replaced) = replaced {
            state.undamaged.entry(key.to_owned()).or_insert(replaced);
        }
    }

    /// Returns the number of requests so far.
    pub fn request_count(&self) -> u64 {
        lock(&self.0).requests
    }

    fn request<'a, T: Send + 'a>(
        &'a self,
        operation: impl FnOnce(&mut State) -> Result<T, TierError> + Send + 'a,
    ) -> StoreFuture<'a, T> {
        Box::pin(async move {
            self.delay().await;
            let result = lock(&self.0).execute(operation);
            self.delay().await;
            result
        })
    }

    async fn delay(&self) {
        let delay = lock(&self.0).next_delay();
        if !delay.is_zero() {
            tokio::time::sleep(delay).await;
        }
    }
}

impl State {
    /// Returns a number below `bound`, from the SplitMix64 generator.
    fn below(&mut self, bound: u64) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut value = self.random;
        value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (value ^ (value >> 31)) % bound.max(1)
    }

    fn happens(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    fn next_delay(&mut self) -> Duration {
        let micros = u64::try_from(self.faults.delay_max.as_micros()).unwrap_or(u64::MAX);
        Duration::from_micros(self.below(micros))
    }

    fn execute<T>(
        &mut self,
        operation: impl FnOnce(&mut State) -> Result<T, TierError>,
    ) -> Result<T, TierError> {
        let unavailable = |detail: &str| TierError::Unavailable {
            store: LOCATION.to_owned(),
            detail: detail.to_owned(),
        };
        self.requests += 1;
        if !self.repeats.is_empty() && self.happens(25) {
            let repeated = self.repeats.remove(0);
            self.apply(repeated);
        }
        if self.happens(self.faults.fail_percent) {
            return Err(unavailable("the request was lost"));
        }
        let result = operation(self)?;
        if self.happens(self.faults.lost_response_percent) {
            return Err(unavailable("the response was lost"));
        }
        Ok(result)
    }

    fn mutate(&mut self, mutation: Mutation) -> Result<(), TierError> {
        let store = LOCATION.to_owned();
        let is_deletion = matches!(mutation, Mutation::Delete(_));
        if self.faults.read_only || self.faults.keeps_objects && is_deletion {
            let detail = "the store is read-only".to_owned();
            return Err(TierError::Denied { store, detail });
        }
        if self.faults.full && !is_deletion {
            return Err(TierError::Full { store });
        }
        if self.repeats.len() < REPEATS_MAX && self.happens(self.faults.repeat_percent) {
            self.repeats.push(mutation.clone());
        }
        self.apply(mutation);
        Ok(())
    }

    fn apply(&mut self, mutation: Mutation) {
        match mutation {
            Mutation::Put(key, bytes) => {
                let is_unchanged = self.objects.get(&key).is_none_or(|old| *old == bytes)
                    || self.undamaged.get(&key) == Some(&bytes);
                assert!(
                    is_unchanged || key.starts_with(WRITERS) || key.ends_with("/version-hint.text"),
                    "{key} is overwritten"
                );
                self.objects.insert(key, bytes);
            }
            Mutation::Delete(keys) => {
                for key in keys {
                    self.objects.remove(&key);
                }
            }
        }
    }

    fn read(&mut self, key: &str, range: Range<u64>) -> Result<Bytes, TierError> {
        let object = self.objects.get(key).ok_or_else(|| TierError::NotFound {
            key: format!("{LOCATION}/{key}"),
        })?;
        let clamp = |position| {
            usize::try_from(position).map_or(object.len(), |at: usize| at.min(object.len()))
        };
        let bytes = object.slice(clamp(range.start)..clamp(range.end));
        if bytes.is_empty() || !self.happens(self.faults.corrupt_percent) {
            return Ok(bytes);
        }
        let mut damaged = bytes.to_vec();
        let position = usize::try_from(self.below(bytes.len() as u64)).unwrap_or_default();
        damaged[position] ^= 1;
        Ok(damaged.into())
    }
}

impl ObjectStore for SeededStore {
    fn location(&self) -> &str {
        LOCATION
    }

    fn put<'a>(&'a self, key: &'a str, bytes: Bytes) -> StoreFuture<'a, ()> {
        self.request(move |state| state.mutate(Mutation::Put(key.to_owned(), bytes)))
    }

    fn put_if_absent<'a>(&'a self, key: &'a str, bytes: Bytes) -> StoreFuture<'a, bool> {
        self.request(move |state| {
            let is_absent = !state.objects.contains_key(key);
            state.objects.entry(key.to_owned()).or_insert(bytes);
            // A transport that repeats the request finds the object of its first attempt.
            Ok(is_absent && !state.happens(state.faults.repeat_percent))
        })
    }

    fn get<'a>(&'a self, key: &'a str, range: Option<Range<u64>>) -> StoreFuture<'a, Bytes> {
        self.request(move |state| state.read(key, range.unwrap_or(0..u64::MAX)))
    }

    fn list<'a>(
        &'a self,
        prefix: &'a str,
        after: Option<&'a str>,
    ) -> StoreFuture<'a, Vec<ObjectInfo>> {
        let start = Bound::Excluded(after.unwrap_or_default().max(prefix));
        self.request(move |state| {
            Ok(state
                .objects
                .range::<str, _>((start, Bound::Unbounded))
                .take_while(|(key, _)| key.starts_with(prefix))
                .take(LIST_KEYS_MAX)
                .map(|(key, bytes)| ObjectInfo {
                    key: key.clone(),
                    size: bytes.len() as u64,
                })
                .collect())
        })
    }

    fn delete(&self, keys: Vec<String>) -> StoreFuture<'_, ()> {
        self.request(move |state| state.mutate(Mutation::Delete(keys)))
    }
}
