//! Limits the memory that all groups of a broker hold (`milena.group.state.bytes.max`).
//!
//! A group may grow only while as much memory stays free as it holds, which leaves room for smaller
//! ones. The last quarter of the memory is only for existing groups that are small.
//! The rebalances of existing members may use up to seven eighths of the memory, so that new members
//! are refused first. State that was loaded from the log, or that grows without a request, is
//! counted but never refused. A new group is also refused if its [`Family`] has its share.

use milena_wire::model::ledger::{Family, Holding, Ledger, Level};

/// A group reserves 1/`SLACK_PART` more than it needs, so that a rebalance or a transaction
/// succeeds when the pool is full.
const SLACK_PART: usize = 4;
/// New and large groups leave 1/`RESERVED_PART` of the pool free.
const RESERVED_PART: usize = 4;
/// A group is small up to 1/`SMALL_PART` of the pool.
const SMALL_PART: usize = 16;

/// The memory of all groups. Clones share it.
#[derive(Debug, Clone)]
pub struct GroupMemory(Ledger<Family>);

/// One group's part of the memory, released on drop.
#[derive(Debug)]
pub(super) struct Reservation {
    bytes: Holding<Family>,
    /// The size up to which the group admits new members without further memory.
    joinable_bytes: usize,
}

impl GroupMemory {
    pub fn new(max: usize) -> GroupMemory {
        GroupMemory(Ledger::new(max))
    }

    pub fn set_max(&self, max: usize) {
        self.0.set_max(max);
    }

    pub(super) fn bytes_max(&self) -> usize {
        self.0.level().max
    }

    /// Returns the bytes that groups have reserved.
    pub fn held(&self) -> usize {
        self.0.level().used
    }

    /// Returns the level of the memory that new groups can use.
    pub fn level(&self) -> Level {
        unreserved(self.0.level())
    }

    /// Returns the family of groups with the most memory, and its bytes.
    pub fn largest(&self) -> Option<(String, usize)> {
        let (family, bytes) = self.0.largest()?;
        Some((family.to_string(), bytes))
    }

    pub(super) fn count_refusal(&self) {
        self.0.count_refusal();
    }

    pub(super) fn reservation(&self, group: &str) -> Reservation {
        Reservation {
            bytes: self.0.open_named(group),
            joinable_bytes: 0,
        }
    }
}

fn unreserved(pool: Level) -> Level {
    Level {
        max: pool.max - pool.max / RESERVED_PART,
        ..pool
    }
}

impl Reservation {
    /// Reserves memory for a group of `bytes`. Returns `false` if the group may not be that large.
    pub(super) fn try_cover(&mut self, bytes: usize) -> bool {
        bytes <= self.bytes.amount() || self.try_grow(bytes)
    }

    /// Like [`Self::try_cover`], without the slack that admitted members have reserved. Otherwise
    /// each rebalance would make room for more members, until a rebalance no longer fits.
    pub(super) fn try_cover_new_member(&mut self, bytes: usize) -> bool {
        bytes <= self.joinable_bytes || self.try_grow(bytes)
    }

    fn try_grow(&mut self, bytes: usize) -> bool {
        let pool = self.bytes.level();
        let needed = 2 * with_slack(bytes);
        let total = pool.used - self.bytes.amount() + needed;
        let fits = if self.bytes.amount() == 0 {
            total <= pool.max - pool.max / (2 * RESERVED_PART)
                && unreserved(pool).admits(self.bytes.holder_amount(), needed)
        } else if bytes <= pool.max / SMALL_PART {
            total <= pool.max
        } else {
            total <= unreserved(pool).max
        };
        if fits {
            self.resize(with_slack(bytes));
        }
        fits
    }

    /// Like [`Self::try_cover`], for growth that the group's admitted members cause.
    pub(super) fn try_cover_members(&mut self, bytes: usize) -> bool {
        let Level { used, max, .. } = self.bytes.level();
        let others = used - self.bytes.amount();
        let fits = others + with_slack(bytes) <= max - max / (2 * RESERVED_PART);
        if fits {
            self.resize(with_slack(bytes));
            self.joinable_bytes = bytes;
        }
        fits
    }

    /// Adapts the reservation to a group that has `bytes` now.
    pub(super) fn settle(&mut self, bytes: usize) {
        if bytes > self.bytes.amount() || bytes < self.bytes.amount() / 2 {
            self.resize(with_slack(bytes));
        }
    }

    /// Like [`Self::settle`], but keeps what was reserved for a rebalance in progress.
    pub(super) fn settle_upwards(&mut self, bytes: usize) {
        if bytes > self.bytes.amount() {
            self.settle(bytes);
        }
    }

    fn resize(&mut self, bytes: usize) {
        self.bytes.resize(bytes);
        self.joinable_bytes = bytes;
    }
}

fn with_slack(bytes: usize) -> usize {
    bytes + bytes / SLACK_PART
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_groups_leave_room_for_small_ones_and_loaded_groups_keep_working() {
        let pool = GroupMemory::new(10_000);
        let mut large: Vec<Reservation> = (0..9).map(|_| pool.reservation("g")).collect();
        large.retain_mut(|group| group.try_cover(1600));
        assert_eq!((large.len(), pool.held()), (2, 4000));
        assert!(!large[0].try_cover(2300));
        assert!(pool.reservation("g").try_cover(400));
        let mut loaded = pool.reservation("g");
        loaded.settle(4000);
        assert!(loaded.try_cover(4900) && !loaded.try_cover(5100));
        drop(large);
        loaded.settle(100);
        assert_eq!(pool.held(), 125);
    }

    #[test]
    fn the_members_of_a_group_that_may_not_grow_can_double_it() {
        let pool = GroupMemory::new(10_000);
        let mut group = pool.reservation("g");
        assert!(group.try_cover(3000) && !group.try_cover(3800));
        assert!(group.try_cover_members(7000) && !group.try_cover_members(7100));
    }

    #[test]
    fn a_rebalance_makes_no_room_for_more_members() {
        let pool = GroupMemory::new(10_000);
        let mut group = pool.reservation("g");
        assert!(group.try_cover_new_member(3000) && group.try_cover_members(5000));
        assert!(group.try_cover(6000) && !group.try_cover_new_member(5100));
        // A member has left, and another one replaces it.
        group.settle(4000);
        assert!(group.try_cover_new_member(5000));
    }

    #[test]
    fn new_groups_leave_room_for_existing_ones_to_grow() {
        let pool = GroupMemory::new(10_000);
        let mut groups: Vec<Reservation> = (0..200)
            .map(|length| pool.reservation(&"g".repeat(length)))
            .collect();
        groups.retain_mut(|group| group.try_cover(80));
        assert_eq!(groups.len(), 74);
        assert!(groups[0].try_cover(600));
    }

    #[test]
    fn generated_groups_leave_room_for_new_groups_of_other_applications() {
        let pool = GroupMemory::new(10_000);
        let mut groups = Vec::from_iter((0..200).map(|it| pool.reservation(&format!("job-{it}"))));
        groups.retain_mut(|group| group.try_cover(80));
        assert_eq!(pool.largest(), Some(("job-*".to_owned(), 6700)));
        assert!(pool.reservation("billing").try_cover(80));
    }
}
