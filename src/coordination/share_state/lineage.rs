//! Finds the offset from which a new leader's log differs from the log that a group has read.
//!
//! One leader epoch cannot tell: after unclean elections that alternate between replicas, the new
//! leader can have other records at the same offsets, in an older epoch. The state therefore keeps
//! the epochs of the log itself. Invariant: where they are insufficient, the offset is too low.

use milena_wire::model::share::{EpochStarts, TIERED_EPOCHS};
use milena_wire::model::{LeaderEpoch, Offset};
use milena_wire::protocol::share_group_state::Lineage;

/// The number of epochs that a state keeps.
pub const STORED_EPOCHS_MAX: usize = 16;

/// Returns the lineage of the leader that has sent `epochs`. An earlier release sends none.
///
/// `read` is the previous lineage, with the offset before which the group has finished that log. Its
/// epochs from before the start of the leader's log are kept, because another replica may still
/// have their records.
pub(super) fn of_leader(epochs: &EpochStarts, read: Option<(&Lineage, Offset)>) -> Option<Lineage> {
    let mut epochs = epochs[usize::from(omits_tier(epochs))..].to_vec();
    let (first, start) = *epochs.first()?;
    if let Some((read, read_end)) = read {
        let (earlier, later) = read
            .epochs
            .split_at(read.epochs.partition_point(|it| it.0 < first));
        // Deletions have raised the start of the first epoch, so the earlier ones can end before it.
        let bounds = [
            later.first().map(|(_, start)| *start),
            (!includes(read, first)).then_some(read_end),
        ];
        let end = bounds.into_iter().flatten().fold(start, Offset::min);
        epochs[0].1 = end;
        epochs.splice(..0, earlier.iter().copied().filter(|it| it.1 < end));
    }
    epochs.drain(..epochs.len().saturating_sub(STORED_EPOCHS_MAX));
    Some(Lineage {
        last_epoch: epochs.last()?.0,
        epochs,
    })
}

/// Whether only the epochs that the leader has omitted can show where its log differs.
pub(super) fn needs_tier(read: &Lineage, epochs: &EpochStarts) -> bool {
    omits_tier(epochs) && !epochs.iter().any(|(epoch, _)| includes(read, *epoch))
}

fn omits_tier(epochs: &EpochStarts) -> bool {
    epochs.first().is_some_and(|it| it.0 == TIERED_EPOCHS)
}

/// Returns the first offset at which the log with `epochs` may differ from the one that was read,
/// or `None` if it is that log.
pub(super) fn divergence(read: &Lineage, epochs: &EpochStarts) -> Option<Offset> {
    match epochs.iter().rfind(|(epoch, _)| includes(read, *epoch)) {
        Some((common, _)) => [&read.epochs, epochs]
            .into_iter()
            .filter_map(|epochs| end_of(epochs, *common))
            .min(),
        None => epochs.first().map(|(_, start)| *start),
    }
}

fn includes(read: &Lineage, epoch: LeaderEpoch) -> bool {
    let last = read.epochs.last();
    last.is_some_and(|last| (last.0..=read.last_epoch).contains(&epoch))
        || read.epochs.iter().any(|(known, _)| *known == epoch)
}

fn end_of(epochs: &EpochStarts, epoch: LeaderEpoch) -> Option<Offset> {
    let next = epochs.iter().find(|(next, _)| *next > epoch);
    next.map(|(_, start)| *start)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn starts(epochs: &[(i32, i64)]) -> EpochStarts {
        let start = |(epoch, start): &(i32, i64)| (LeaderEpoch(*epoch), Offset(*start));
        epochs.iter().map(start).collect()
    }

    fn diverges_at(read: &[(i32, i64)], log: &[(i32, i64)]) -> Option<i64> {
        let read = of_leader(&starts(read), None).unwrap();
        divergence(&read, &starts(log)).map(|offset| offset.0)
    }

    #[test]
    fn a_log_that_continues_the_one_that_was_read_differs_only_in_its_new_epoch() {
        let read = [(0, 0), (3, 100)];
        assert_eq!(diverges_at(&read, &read), None);
        assert_eq!(diverges_at(&read, &[(0, 0), (3, 100), (4, 150)]), Some(150));
        assert_eq!(diverges_at(&read, &[(0, 0), (4, 100)]), Some(100));
        // Retention has deleted more of one log than of the other.
        assert_eq!(diverges_at(&read, &[(4, 150)]), Some(150));
    }

    #[test]
    fn records_from_before_the_start_of_the_log_that_was_read_count_as_unread() {
        let log = [(0, 0), (2, 50), (4, 130)];
        assert_eq!(diverges_at(&[(3, 100)], &log), Some(0));
    }

    #[test]
    fn the_epochs_of_deleted_records_are_kept_as_far_as_they_were_read() {
        let before = of_leader(&starts(&[(0, 0)]), None).unwrap();
        let diverges_at = |read_end, log: &[(i32, i64)]| {
            let read = of_leader(&starts(&[(3, 100)]), Some((&before, Offset(read_end))));
            divergence(&read.unwrap(), &starts(log)).unwrap().0
        };
        assert_eq!(diverges_at(100, &[(0, 0), (4, 100)]), 100);
        assert_eq!(diverges_at(100, &[(0, 0), (2, 50), (4, 130)]), 50);
        assert_eq!(diverges_at(40, &[(0, 0), (4, 130)]), 40);
    }

    #[test]
    fn the_tier_is_needed_only_without_a_common_local_epoch() {
        let read = of_leader(&starts(&[(-1, 0), (3, 100)]), None).unwrap();
        assert!(!needs_tier(&read, &starts(&[(-1, 0), (3, 120), (4, 150)])));
        assert!(!needs_tier(&read, &starts(&[(4, 150)])));
        assert!(needs_tier(&read, &starts(&[(-1, 0), (4, 150)])));
    }

    #[test]
    fn records_that_only_the_new_leader_has_are_found_in_any_epoch() {
        let read = [(0, 0), (3, 100)];
        assert_eq!(diverges_at(&read, &[(0, 0), (2, 50), (4, 130)]), Some(50));
        assert_eq!(diverges_at(&read, &[(0, 0), (4, 150)]), Some(100));
        assert_eq!(diverges_at(&read, &[(1, 0), (2, 50), (4, 130)]), Some(0));
    }

    #[test]
    fn the_later_epochs_of_an_unchanged_leader_belong_to_its_log() {
        let mut read = of_leader(&starts(&[(0, 0), (3, 100)]), None).unwrap();
        read.last_epoch = LeaderEpoch(4);
        let log = starts(&[(0, 0), (4, 100), (5, 150)]);
        assert_eq!(divergence(&read, &log), Some(Offset(150)));
    }

    #[test]
    fn a_log_without_any_stored_epoch_is_read_from_its_start() {
        let read = Vec::from_iter((0..20).map(|epoch| (epoch, i64::from(epoch) * 10)));
        assert_eq!(diverges_at(&read, &[(0, 5), (1, 10), (30, 50)]), Some(5));
    }
}
