//! Limits the memory that recompression adds to batches, until the logs have written them.
//!
//! Request memory covers a batch as it was received. A topic with a weaker codec can store it a
//! thousand times larger. Invariant: the pool is exceeded by at most one batch per slice.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The growth that one validation on a compute thread may cause.
pub(crate) const SLICE_BYTES: u32 = 8 << 20;
const POOL_BYTES_MAX: usize = 256 << 20;
/// As long as a request waits for request memory.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// The pool of one broker. Clones share it.
#[derive(Debug, Clone)]
pub struct GrowthMemory(Arc<Semaphore>);

/// Memory that is reserved in the pool. Dropping it releases the memory.
#[derive(Debug)]
pub(crate) struct Reserved(OwnedSemaphorePermit);

/// A batch that releases its memory when it is dropped.
struct EnlargedBatch {
    bytes: Bytes,
    _memory: Option<OwnedSemaphorePermit>,
}

impl AsRef<[u8]> for EnlargedBatch {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl GrowthMemory {
    /// Creates a pool of `bytes`, but of at least one slice and at most 256 MiB.
    pub fn new(bytes: usize) -> GrowthMemory {
        let bytes = bytes.clamp(SLICE_BYTES as usize, POOL_BYTES_MAX);
        GrowthMemory(Arc::new(Semaphore::new(bytes)))
    }

    /// Reserves `bytes` if they are free and no request is waiting.
    pub(crate) fn try_reserve(&self, bytes: usize) -> Option<Reserved> {
        let permit = Arc::clone(&self.0).try_acquire_many_owned(u32::try_from(bytes).ok()?);
        permit.ok().map(Reserved)
    }

    /// Waits for the memory of one slice, in arrival order. Returns `None` after [`WAIT_MAX`].
    pub(crate) async fn reserve_slice(&self) -> Option<Reserved> {
        let permit = Arc::clone(&self.0).acquire_many_owned(SLICE_BYTES);
        let permit = tokio::time::timeout(WAIT_MAX, permit).await.ok()?;
        permit.ok().map(Reserved)
    }
}

impl Reserved {
    /// Passes `growth` bytes of the memory to a batch, or as many as are left.
    pub(crate) fn pass_to(&mut self, batch: &mut Bytes, growth: usize) {
        *batch = Bytes::from_owner(EnlargedBatch {
            bytes: std::mem::take(batch),
            _memory: self.0.split(growth.min(self.0.num_permits())),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_batch_holds_its_growth_until_it_is_dropped() {
        let pool = GrowthMemory::new(0);
        let mut batch = Bytes::from_static(b"batch");
        let mut slice = pool.reserve_slice().await.unwrap();
        assert!(pool.try_reserve(1).is_none());
        slice.pass_to(&mut batch, 1000);
        drop(slice);
        assert_eq!(batch, "batch");
        assert!(pool.try_reserve(SLICE_BYTES as usize - 1000).is_some());
        assert!(pool.reserve_slice().await.is_none());
        drop(batch);
        assert!(pool.reserve_slice().await.is_some());
    }
}
