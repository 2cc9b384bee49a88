//! Limits the memory that all groups of a broker hold (`milena.group.state.bytes.max`).
//!
//! A group may grow only while as much memory stays free as it holds, which leaves room for smaller
//! ones. The last quarter of the memory is only for existing groups that are small.
//! The rebalances of existing members may use up to seven eighths of the memory, so that new members
//! are refused first. State that was loaded from the log, or that grows without a request, is
//! counted but never refused.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// A group reserves 1/`SLACK_PART` more than it needs, so that a rebalance or a transaction
/// succeeds when the pool is full.
const SLACK_PART: usize = 4;
/// New and large groups leave 1/`RESERVED_PART` of the pool free.
const RESERVED_PART: usize = 4;
/// A group is small up to 1/`SMALL_PART` of the pool.
const SMALL_PART: usize = 16;

/// The memory of all groups. Clones share it.
#[derive(Debug, Clone)]
pub struct GroupMemory {
    held: Arc<AtomicUsize>,
    max: usize,
}

/// One group's part of the memory, released on drop.
#[derive(Debug)]
pub(super) struct Reservation {
    pool: GroupMemory,
    bytes: usize,
    /// The size up to which the group admits new members without further memory.
    joinable_bytes: usize,
}

impl GroupMemory {
    pub fn new(max: usize) -> GroupMemory {
        GroupMemory {
            held: Arc::default(),
            max,
        }
    }

    /// Returns the bytes that groups have reserved.
    pub fn held(&self) -> usize {
        self.held.load(Relaxed)
    }

    pub(super) fn reservation(&self) -> Reservation {
        Reservation {
            pool: self.clone(),
            bytes: 0,
            joinable_bytes: 0,
        }
    }
}

impl Reservation {
    /// Reserves memory for a group of `bytes`. Returns `false` if the group may not be that large.
    pub(super) fn try_cover(&mut self, bytes: usize) -> bool {
        bytes <= self.bytes || self.try_grow(bytes)
    }

    /// Like [`Self::try_cover`], without the slack that admitted members have reserved. Otherwise
    /// each rebalance would make room for more members, until a rebalance no longer fits.
    pub(super) fn try_cover_new_member(&mut self, bytes: usize) -> bool {
        bytes <= self.joinable_bytes || self.try_grow(bytes)
    }

    fn try_grow(&mut self, bytes: usize) -> bool {
        let others = self.pool.held() - self.bytes;
        let max = self.pool.max;
        let may_use_reserve = self.bytes > 0 && bytes <= max / SMALL_PART;
        let limit = if may_use_reserve {
            max
        } else {
            max - max / RESERVED_PART
        };
        let fits = others + 2 * with_slack(bytes) <= limit;
        if fits {
            self.resize(with_slack(bytes));
        }
        fits
    }

    /// Like [`Self::try_cover`], for growth that the group's admitted members cause.
    pub(super) fn try_cover_members(&mut self, bytes: usize) -> bool {
        let others = self.pool.held() - self.bytes;
        let max = self.pool.max;
        let fits = others + with_slack(bytes) <= max - max / (2 * RESERVED_PART);
        if fits {
            self.resize(with_slack(bytes));
            self.joinable_bytes = bytes;
        }
        fits
    }

    /// Adapts the reservation to a group that has `bytes` now.
    pub(super) fn settle(&mut self, bytes: usize) {
        if bytes > self.bytes || bytes < self.bytes / 2 {
            self.resize(with_slack(bytes));
        }
    }

    /// Like [`Self::settle`], but keeps what was reserved for a rebalance in progress.
    pub(super) fn settle_upwards(&mut self, bytes: usize) {
        if bytes > self.bytes {
            self.settle(bytes);
        }
    }

    fn resize(&mut self, bytes: usize) {
        self.pool.held.fetch_add(bytes, Relaxed);
        self.pool.held.fetch_sub(self.bytes, Relaxed);
        self.bytes = bytes;
        self.joinable_bytes = bytes;
    }
}

fn with_slack(bytes: usize) -> usize {
    bytes + bytes / SLACK_PART
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.resize(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_groups_leave_room_for_small_ones_and_loaded_groups_keep_working() {
        let pool = GroupMemory::new(10_000);
        let mut large: Vec<Reservation> = (0..9).map(|_| pool.reservation()).collect();
        large.retain_mut(|group| group.try_cover(1600));
        assert_eq!((large.len(), pool.held()), (2, 4000));
        assert!(!large[0].try_cover(2300));
        assert!(pool.reservation().try_cover(400));
        let mut loaded = pool.reservation();
        loaded.settle(4000);
        assert!(loaded.try_cover(4900) && !loaded.try_cover(5100));
        drop(large);
        loaded.settle(100);
        assert_eq!(pool.held(), 125);
    }

    #[test]
    fn the_members_of_a_group_that_may_not_grow_can_double_it() {
        let pool = GroupMemory::new(10_000);
        let mut group = pool.reservation();
        assert!(group.try_cover(3000) && !group.try_cover(3800));
        assert!(group.try_cover_members(7000) && !group.try_cover_members(7100));
    }

    #[test]
    fn a_rebalance_makes_no_room_for_more_members() {
        let pool = GroupMemory::new(10_000);
        let mut group = pool.reservation();
        assert!(group.try_cover_new_member(3000) && group.try_cover_members(5000));
        assert!(group.try_cover(6000) && !group.try_cover_new_member(5100));
        // A member has left, and another one replaces it.
        group.settle(4000);
        assert!(group.try_cover_new_member(5000));
    }

    #[test]
    fn new_groups_leave_room_for_existing_ones_to_grow() {
        let pool = GroupMemory::new(10_000);
        let mut groups: Vec<Reservation> = (0..200).map(|_| pool.reservation()).collect();
        groups.retain_mut(|group| group.try_cover(80));
        assert_eq!(groups.len(), 74);
        assert!(groups[0].try_cover(600));
    }
}
