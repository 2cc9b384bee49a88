//! A cluster's handle to its object store.

use std::collections::VecDeque;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use crate::locks::lock;
use milena_telemetry::warnings::RateLimitedWarnings;
use milena_wire::model::TopicId;

use crate::codec::{self, Field, Kind};
use crate::keys::{self, PartitionKeys};
use crate::part_window::PartWindow;
use crate::store::{Listing, ignores_start_key};
use crate::writers::Access;
use crate::{Blocking, ObjectStore, PartitionTier, SegmentInfo, TierError};

/// The number of manifest pages that are cached, about 18 KiB each.
const CACHED_PAGES_MAX: usize = 128;

/// How often an object is read before it counts as damaged. The damage may have occurred in transit.
const READ_ATTEMPTS: usize = 3;

/// Returns 16 random bytes per call.
pub type Random = Arc<dyn Fn() -> [u8; 16] + Send + Sync>;

pub(crate) type Page = Arc<[SegmentInfo]>;

/// The remote tier of a cluster. It is cheap to clone.
#[derive(Clone)]
pub struct Tier(Arc<Inner>);

struct Inner {
    store: Arc<dyn ObjectStore>,
    cluster_id: String,
    blocking: Blocking,
    random: Random,
    /// The key of an owner marker that is known to name this cluster.
    own_marker: Mutex<Option<String>>,
    access: Mutex<Access>,
    is_deletion_held: OnceLock<Box<dyn Fn() -> bool + Send + Sync>>,
    part_window: PartWindow,
    warnings: RateLimitedWarnings,
    /// Pages by key, the most recently used first.
    pages: Mutex<VecDeque<(String, Page)>>,
}

impl fmt::Debug for Tier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Tier({})", self.location())
    }
}

impl Tier {
    /// Creates the handle. It does not contact the store.
    pub fn new(
        store: Arc<dyn ObjectStore>,
        cluster_id: String,
        blocking: Blocking,
        random: Random,
    ) -> Tier {
        Tier(Arc::new(Inner {
            store,
            cluster_id,
            blocking,
            random,
            own_marker: Mutex::default(),
            access: Mutex::new(Access::Unguarded),
            is_deletion_held: OnceLock::new(),
            part_window: PartWindow::default(),
            warnings: RateLimitedWarnings::new("milena::tier", Duration::from_secs(3600)),
            pages: Mutex::default(),
        }))
    }

    /// Returns a tier over a new in-memory store, for tests.
    #[cfg(any(test, feature = "test-support"))]
    pub fn in_memory() -> Tier {
        Tier::for_test(Arc::new(crate::SeededStore::new(0)), "test-cluster")
    }

    /// Returns a tier that runs jobs inline and counts instead of drawing random numbers.
    pub fn for_test(store: Arc<dyn ObjectStore>, cluster_id: &str) -> Tier {
        let counter = AtomicU64::new(0);
        let random = move || u128::from(counter.fetch_add(1, Ordering::Relaxed)).to_be_bytes();
        let cluster_id = cluster_id.to_owned();
        Tier::new(store, cluster_id, Blocking::inline(), Arc::new(random))
    }

    /// Returns the URL of the store, for messages.
    pub fn location(&self) -> String {
        self.0.store.location().to_owned()
    }

    /// Returns the pool for blocking work. It is separate from the threads that flush logs.
    pub fn blocking(&self) -> &Blocking {
        &self.0.blocking
    }

    /// Returns the handle of one partition.
    pub fn partition(&self, topic_id: TopicId, partition: i32) -> PartitionTier {
        PartitionTier {
            tier: self.clone(),
            keys: PartitionKeys {
                topic_id,
                partition,
            },
        }
    }

    /// Deletes all objects of a topic.
    pub async fn delete_topic(&self, topic_id: TopicId) -> Result<(), TierError> {
        for prefix in [
            keys::topic_prefix(topic_id),
            keys::snapshot_prefix(topic_id),
        ] {
            self.delete_prefix(&prefix).await?;
            self.store().remove_empty_prefix(&prefix).await?;
        }
        Ok(())
    }

    /// Returns the ids of the topics that have objects.
    pub async fn topic_ids(&self) -> Result<Vec<TopicId>, TierError> {
        let names = self.children(keys::TOPICS).await?;
        Ok(names.iter().filter_map(|name| name.parse().ok()).collect())
    }

    /// Returns the partitions of a topic that have objects, in ascending order.
    pub async fn partitions(&self, topic_id: TopicId) -> Result<Vec<i32>, TierError> {
        let names = self.children(&keys::topic_prefix(topic_id)).await?;
        let mut partitions: Vec<i32> = names.iter().filter_map(|name| name.parse().ok()).collect();
        partitions.sort_unstable();
        Ok(partitions)
    }

    /// Returns the distinct key components that follow `prefix`, without listing every object.
    pub(crate) async fn children(&self, prefix: &str) -> Result<Vec<String>, TierError> {
        let mut names: Vec<String> = Vec::new();
        let mut after: Option<String> = None;
        loop {
            let objects = self.store().list(prefix, after.as_deref()).await?;
            let Some(last) = objects.last() else {
                return Ok(names);
            };
            for object in &objects {
                let child = object.key.strip_prefix(prefix).and_then(first_component);
                if let Some(name) = child
                    && names.last().is_none_or(|last| last != name)
                {
                    names.push(name.to_owned());
                }
            }
            // `z` sorts after the digits and lowercase names at the next level.
            let skipped = names.last().map(|name| format!("{prefix}{name}/z"));
            let next = skipped.max(Some(last.key.clone()));
            if next <= after {
                return Err(ignores_start_key(self.store()));
            }
            after = next;
        }
    }

    pub(crate) async fn delete_prefix(&self, prefix: &str) -> Result<(), TierError> {
        let mut listing = Listing::new(self.store(), prefix);
        while let Some(objects) = listing.next_page().await? {
            let keys = objects.into_iter().map(|object| object.key).collect();
            self.delete(keys).await?;
        }
        Ok(())
    }

    /// Refuses to delete records whenever `is_held` returns true. Call this once.
    pub fn hold_deletion_while(&self, is_held: Box<dyn Fn() -> bool + Send + Sync>) {
        self.0.is_deletion_held.get_or_init(|| is_held);
    }

    /// Returns whether deletions fail with [`TierError::DeletionHeld`].
    pub fn is_deletion_held(&self) -> bool {
        self.0
            .is_deletion_held
            .get()
            .is_some_and(|is_held| is_held())
    }

    /// Deletes objects, unless deletion is on hold.
    pub(crate) async fn delete(&self, keys: Vec<String>) -> Result<(), TierError> {
        if !keys.is_empty() && self.is_deletion_held() {
            return Err(TierError::DeletionHeld);
        }
        self.delete_despite_hold(keys).await
    }

    /// Deletes objects, if the store still belongs to this cluster and no copy of it uses the store.
    pub(crate) async fn delete_despite_hold(&self, keys: Vec<String>) -> Result<(), TierError> {
        if keys.is_empty() {
            return Ok(());
        }
        self.check_owner().await?;
        self.access().check_deletion()?;
        self.store().delete(keys).await
    }

    /// Writes an object and returns its checksum.
    pub(crate) async fn write<T: Field + Sync>(
        &self,
        key: &str,
        kind: Kind,
        value: &T,
    ) -> Result<u32, TierError> {
        let (bytes, checksum) = codec::encode(kind, value);
        self.store().put(key, bytes).await?;
        Ok(checksum)
    }

    /// Reads an object, and returns it with its checksum.
    pub(crate) async fn read<T: Field>(
        &self,
        key: &str,
        kind: Kind,
        expected: Option<u32>,
    ) -> Result<(T, u32), TierError> {
        retry_damaged(|| async {
            let bytes = self.store().get(key, None).await?;
            codec::decode(kind, &bytes, expected, &self.store().location_of(key))
        })
        .await
    }

    pub(crate) fn access(&self) -> MutexGuard<'_, Access> {
        lock(&self.0.access)
    }

    pub(crate) fn part_window(&self) -> &PartWindow {
        &self.0.part_window
    }

    pub(crate) fn warnings(&self) -> &RateLimitedWarnings {
        &self.0.warnings
    }

    pub(crate) fn store(&self) -> &dyn ObjectStore {
        &*self.0.store
    }

    pub(crate) fn cluster_id(&self) -> &str {
        &self.0.cluster_id
    }

    pub(crate) fn own_marker(&self) -> MutexGuard<'_, Option<String>> {
        lock(&self.0.own_marker)
    }

    pub(crate) fn nonce(&self) -> u64 {
        let random = (self.0.random)();
        let (halves, _) = random.as_chunks();
        halves
            .iter()
            .fold(0, |nonce, half| nonce ^ u64::from_be_bytes(*half))
    }

    pub(crate) fn cached_page(&self, key: &str) -> Option<Page> {
        let mut pages = lock(&self.0.pages);
        let index = pages.iter().position(|(cached, _)| cached == key)?;
        let entry = pages.remove(index)?;
        let page = Arc::clone(&entry.1);
        pages.push_front(entry);
        Some(page)
    }

    pub(crate) fn cache_page(&self, key: String, page: Page) {
        let mut pages = lock(&self.0.pages);
        pages.truncate(CACHED_PAGES_MAX - 1);
        pages.push_front((key, page));
    }
}

fn first_component(path: &str) -> Option<&str> {
    path.split_once('/').map(|(first, _)| first)
}

/// Repeats a read whose result is damaged.
pub(crate) async fn retry_damaged<T, F>(read: impl Fn() -> F) -> Result<T, TierError>
where
    F: Future<Output = Result<T, TierError>>,
{
    let mut attempts = 1;
    loop {
        match read().await {
            Err(error) if error.is_corrupt() && attempts < READ_ATTEMPTS => attempts += 1,
            result => return result,
        }
    }
}
