//! Limits the memory of the large records that requests keep after their fetch: while a page waits
//! for the schema registry, or until a browser has read a download.
//!
//! Invariant: no request waits for this memory, because it would keep its record meanwhile.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::error::{PageError, Result};

const BYTES_MAX: usize = 32 << 20;
/// Records up to this size are limited only by the number of connections.
const SMALL_BYTES: usize = 128 << 10;
const BUSY: &str = "Too many large records are being shown or downloaded on this node. Try again.";

pub(crate) struct RecordMemory(Arc<Semaphore>);

impl Default for RecordMemory {
    fn default() -> RecordMemory {
        RecordMemory(Arc::new(Semaphore::new(BYTES_MAX)))
    }
}

impl RecordMemory {
    /// Counts `bytes` until the permit is dropped. One record fits, whatever its size.
    pub(crate) fn reserve(&self, bytes: usize) -> Result<OwnedSemaphorePermit> {
        let counted = if bytes > SMALL_BYTES {
            bytes.min(BYTES_MAX)
        } else {
            0
        };
        Arc::clone(&self.0)
            .try_acquire_many_owned(counted as u32)
            .map_err(|_| PageError::Throttled(BUSY))
    }

    /// Counts the body of a response until it has been sent.
    pub(crate) fn charge(&self, body: Bytes) -> Result<Bytes> {
        let _permit = self.reserve(body.len())?;
        Ok(Bytes::from_owner(ChargedBody { body, _permit }))
    }
}

struct ChargedBody {
    body: Bytes,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for ChargedBody {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unsent_response_excludes_only_other_large_records() {
        let memory = RecordMemory::default();
        let unsent = memory.charge(vec![0_u8; BYTES_MAX + 1].into()).unwrap();
        assert!(memory.reserve(SMALL_BYTES).is_ok());
        assert!(memory.reserve(SMALL_BYTES + 1).is_err());
        drop(unsent);
        assert!(memory.reserve(BYTES_MAX).is_ok());
    }
}
