//! The memory budget, and the limits without a configuration key that follow from it.

use std::fmt;

use milena_wire::protocol::ELEMENT_BYTES;

pub(super) const MIB: u64 = 1 << 20;

/// The memory that a broker may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(hidden)]
pub struct MemoryBudget {
    pub(super) bytes: u64,
    pub(super) source: &'static str,
}

impl MemoryBudget {
    /// The budget if the system's limit is unknown. It lowers no default, except that of TLS
    /// connections.
    pub(super) const UNKNOWN: MemoryBudget = MemoryBudget {
        bytes: 16 << 30,
        source: "assumed, because the system's limit is unknown",
    };

    fn part(self, divisor: u64, max: u64) -> usize {
        usize::try_from((self.bytes / divisor).min(max)).unwrap_or(usize::MAX)
    }

    /// The whole budget.
    #[doc(hidden)]
    pub fn total_bytes(self) -> usize {
        self.part(1, u64::MAX)
    }

    /// The most that one operation may buffer, such as a record that the cleaner decompresses.
    #[doc(hidden)]
    pub fn buffer_bytes(self) -> usize {
        self.part(8, u64::MAX)
    }

    /// The maximum number of array elements in a request. The upper bound fits 100,000 partitions
    /// even if each is of another topic.
    #[doc(hidden)]
    pub fn request_elements(self) -> usize {
        self.part(8 * ELEMENT_BYTES as u64, 250_000)
    }

    /// The maximum number of partitions in all fetch sessions, and in all share sessions.
    #[doc(hidden)]
    pub fn session_partitions(self) -> usize {
        self.part(32 * 256, 1_000_000)
    }

    /// The maximum number of Produce requests that compute threads validate at once. Each has a
    /// codec window and a decompressed record, which are in no pool.
    #[doc(hidden)]
    pub fn compute_jobs(self) -> usize {
        self.part(128 * MIB, u64::MAX).max(1)
    }

    /// The memory for the indexes of remote segments.
    #[doc(hidden)]
    pub fn tier_index_bytes(self) -> u64 {
        (self.bytes / 64).min(32 * MIB)
    }
}

impl fmt::Display for MemoryBudget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} MiB ({})", self.bytes / MIB, self.source)
    }
}
