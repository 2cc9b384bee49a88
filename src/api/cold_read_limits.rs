//! Limits what all fetches together hold between loading old records and sending them: open files,
//! and pages that the kernel would otherwise evict first.
//!
//! Invariant: no fetch waits for these limits. It returns fewer partitions, but at least one.

use std::io;
use std::os::fd::BorrowedFd;
use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use milena_storage::OpenFiles;
use milena_wire::protocol::{FileRange, RangeSource};

/// The limits of a broker. Clones share them.
#[derive(Debug, Clone)]
pub struct ColdReadLimits {
    pub(crate) files: Arc<OpenFiles>,
    /// One permit for each KiB that is loaded and not sent yet.
    loaded: Arc<Semaphore>,
}

/// Part of the limit on loaded bytes. Dropping the last clone releases it.
#[derive(Debug, Clone)]
pub(crate) struct LoadedBytes {
    _permit: Arc<OwnedSemaphorePermit>,
}

impl ColdReadLimits {
    pub fn new(files: Arc<OpenFiles>, loaded_bytes_max: usize) -> ColdReadLimits {
        ColdReadLimits {
            files,
            loaded: Arc::new(Semaphore::new(loaded_bytes_max / 1024)),
        }
    }

    /// Reserves room to load `bytes`, if there is any.
    pub(crate) fn try_reserve(&self, bytes: usize) -> Option<LoadedBytes> {
        let kibibytes = u32::try_from(bytes.div_ceil(1024)).ok()?;
        let permit = Arc::clone(&self.loaded).try_acquire_many_owned(kibibytes);
        permit.ok().map(|permit| LoadedBytes {
            _permit: Arc::new(permit),
        })
    }
}

impl Default for ColdReadLimits {
    /// No limits.
    fn default() -> ColdReadLimits {
        ColdReadLimits::new(Arc::new(OpenFiles::new(usize::MAX)), usize::MAX)
    }
}

impl LoadedBytes {
    /// Keeps the reservation until `range` has been sent or dropped.
    pub(crate) fn attach_to(&self, range: &mut FileRange) {
        range.file = Arc::new(LoadedSource {
            file: Arc::clone(&range.file),
            _loaded: self.clone(),
        });
    }
}

struct LoadedSource {
    file: Arc<dyn RangeSource>,
    _loaded: LoadedBytes,
}

impl RangeSource for LoadedSource {
    fn read_exact_at(&self, buffer: &mut [u8], position: u64) -> io::Result<()> {
        self.file.read_exact_at(buffer, position)
    }

    fn fd(&self) -> Option<BorrowedFd<'_>> {
        self.file.fd()
    }
}
