//! Limits the memory of batches that the broker has rewritten, until the logs have written them.
//!
//! Request memory covers a batch as it was received, so a rewritten batch keeps its source. A topic
//! with a weaker codec can store it a thousand times larger, and this pool covers the difference.
//! Invariant: a request whose batches do not grow never waits here.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const POOL_BYTES_MAX: u32 = 256 << 20;
const SLICE_BYTES_MAX: u32 = 8 << 20;
/// As long as a request waits for request memory.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// The pool of one broker. Clones share it.
#[derive(Debug, Clone)]
pub struct GrowthMemory {
    free: Arc<Semaphore>,
    size: u32,
}

/// Memory that is reserved in the pool. Dropping it releases the memory.
#[derive(Debug)]
pub(crate) struct Reserved(OwnedSemaphorePermit);

/// A batch that releases its memory when it is dropped.
struct RewrittenBatch {
    bytes: Bytes,
    _source: Bytes,
    _growth: Option<OwnedSemaphorePermit>,
}

impl AsRef<[u8]> for RewrittenBatch {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl GrowthMemory {
    /// Creates a pool of `bytes`, but of at most 256 MiB.
    pub fn new(bytes: usize) -> GrowthMemory {
        let size = u32::try_from(bytes).map_or(POOL_BYTES_MAX, |it| it.min(POOL_BYTES_MAX));
        let free = Arc::new(Semaphore::new(size as usize));
        GrowthMemory { free, size }
    }

    /// The growth at which a validation stops, to reserve memory for its batches so far.
    pub(crate) fn slice_bytes(&self) -> usize {
        (self.size / 4).clamp(1, SLICE_BYTES_MAX) as usize
    }

    /// A batch that is larger than the pool takes all of it.
    fn permits(&self, bytes: usize) -> u32 {
        u32::try_from(bytes).map_or(self.size, |bytes| bytes.min(self.size))
    }

    /// Reserves `bytes` if they are free and no waiting request needs them.
    pub(crate) fn try_reserve(&self, bytes: usize) -> Option<Reserved> {
        let permit = Arc::clone(&self.free).try_acquire_many_owned(self.permits(bytes));
        permit.ok().map(Reserved)
    }

    /// Waits for `bytes`, in arrival order. Returns `None` after [`WAIT_MAX`].
    pub(crate) async fn reserve(&self, bytes: usize) -> Option<Reserved> {
        let permit = Arc::clone(&self.free).acquire_many_owned(self.permits(bytes));
        let permit = tokio::time::timeout(WAIT_MAX, permit).await.ok()?;
        permit.ok().map(Reserved)
    }
}

impl Reserved {
    /// Makes a batch hold its source, and the memory for its growth.
    pub(crate) fn pass_to(&mut self, batch: &mut Bytes, source: Bytes) {
        let growth = batch.len().saturating_sub(source.len());
        *batch = Bytes::from_owner(RewrittenBatch {
            bytes: std::mem::take(batch),
            _source: source,
            _growth: self.0.split(growth.min(self.0.num_permits())),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_batch_holds_its_source_and_its_growth_until_it_is_dropped() {
        let pool = GrowthMemory::new(1000);
        let source = Bytes::from(vec![1; 10]);
        let mut batch = Bytes::from(vec![2; 110]);
        let mut all = pool.reserve(5000).await.unwrap();
        assert!(pool.try_reserve(1).is_none() && pool.try_reserve(0).is_some());
        all.pass_to(&mut batch, source.clone());
        drop(all);
        assert_eq!(batch, vec![2; 110]);
        assert!(pool.try_reserve(900).is_some() && !source.is_unique());
        assert!(pool.reserve(901).await.is_none());
        drop(batch);
        assert!(pool.try_reserve(1000).is_some() && source.is_unique());
    }
}
