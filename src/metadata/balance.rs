//! The replica planner, which finds a near-minimal set of moves that balances a cluster.
//!
//! The controller calls it for every rebalance, and `milena reassign --generate` calls it too. It
//! starts from the current assignment, and changes it in this order:
//!
//! 1. Replaces the replicas of leaving brokers, and applies new replication factors.
//! 2. Spreads each partition over as many racks as possible.
//! 3. Moves replicas off disks that are nearly full.
//! 4. Evens out the replica counts, preferring moves that also even out each topic and the bytes.
//! 5. Swaps large replicas for small ones while the bytes differ by more than a tolerance.
//! 6. Evens out the preferred leaders by reordering replicas, which copies no data.
//!
//! Invariants: the plan depends only on the input. Steps 2 to 6 never reduce the number of racks
//! that a partition spans.

mod layout;
mod leaders;
mod replicas;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};

use layout::Layout;
use milena_wire::model::BrokerId;

/// A broker whose disks are used to this share gives up replicas.
pub const DISK_FULL_PERCENT: u64 = 90;
/// The share to which a full broker is relieved, and up to which others are filled. The gap to
/// [`DISK_FULL_PERCENT`] keeps replicas from moving back and forth.
pub const DISK_TARGET_PERCENT: u64 = 80;

/// A broker's part in a plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// It gives and receives replicas.
    Open,
    /// It keeps its replicas and receives none, for example because it is down.
    Frozen,
    /// It gives up all its replicas.
    Leaving,
}

/// The combined space of a broker's log directories, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskUsage {
    pub used: u64,
    pub total: u64,
}

impl DiskUsage {
    /// Returns the used share, rounded down, after `bytes` more are stored.
    pub fn percent_with(self, bytes: u64) -> u64 {
        self.used.saturating_add(bytes).saturating_mul(100) / self.total.max(1)
    }
}

/// A broker, as the planner sees it.
#[derive(Debug, Clone)]
pub struct Broker {
    pub id: BrokerId,
    pub rack: Option<String>,
    pub role: Role,
    /// `None` if unknown; the broker then counts as empty.
    pub disk: Option<DiskUsage>,
}

/// A partition, as the planner sees it.
#[derive(Debug, Clone)]
pub struct Partition {
    /// The topic's number. Topics are numbered from 0, without gaps.
    pub topic: usize,
    /// The current replicas, the preferred leader first.
    pub replicas: Vec<BrokerId>,
    /// Those of them that are outside the ISR, for example on a failed disk.
    pub out_of_sync: Vec<BrokerId>,
    /// The size of one replica.
    pub bytes: u64,
    /// The required number of replicas.
    pub factor: usize,
    /// Whether it must stay as it is. It still counts towards the load of its brokers.
    pub is_pinned: bool,
}

/// The extent of a plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// Only the moves that leaving brokers and replication factors require.
    Required,
    /// Also the moves that relieve full disks.
    FreeDisks,
    /// All steps.
    Everything,
}

/// The result of planning. Partitions are identified by their index in the input.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// The new replicas of each partition that changes.
    pub changes: Vec<(usize, Vec<BrokerId>)>,
    /// The partitions that need a replica which no broker can take.
    pub unplaced: Vec<usize>,
}

/// Plans the moves. A replica on a broker that is not in `brokers` counts as leaving if the scope
/// is [`Scope::Everything`], and as frozen otherwise.
pub fn plan(brokers: &[Broker], partitions: &[Partition], scope: Scope) -> Plan {
    let is_full = scope == Scope::Everything;
    let unknown = if is_full { Role::Leaving } else { Role::Frozen };
    let mut layout = Layout::new(brokers, partitions, unknown);
    let unplaced = replicas::place_required(&mut layout);
    // While only some brokers have a rack, spreading would overload those.
    if is_full && brokers.iter().all(|broker| broker.rack.is_some()) {
        replicas::spread_over_racks(&mut layout);
    }
    if scope != Scope::Required {
        replicas::free_disks(&mut layout);
    }
    // Redirecting a planned copy, or reordering a partition that changes anyway, is free.
    if scope != Scope::FreeDisks {
        replicas::even_counts(&mut layout, Layout::is_new);
    }
    if is_full {
        replicas::even_counts(&mut layout, |_, _, _| true);
        // A swap can allow a move that the racks or the disks prevented before.
        while replicas::even_bytes(&mut layout) {
            replicas::even_counts(&mut layout, |_, _, _| true);
        }
    }
    leaders::even(&mut layout, Layout::is_changed);
    if is_full {
        leaders::even(&mut layout, |_, _| true);
    }
    Plan {
        changes: layout.changes(),
        unplaced,
    }
}
