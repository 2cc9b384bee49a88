//! Finds the offset from which a new leader's log differs from the log that a group has read.
//!
//! One leader epoch cannot tell: after unclean elections that alternate between replicas, the new
//! leader can have other records at the same offsets, in an older epoch. The state therefore keeps
//! the epochs of the log itself. Invariant: where they are insufficient, the offset is too low.

use milena_wire::model::share::EpochStarts;
use milena_wire::model::{LeaderEpoch, Offset};
use milena_wire::protocol::share_group_state::Lineage;

/// The number of epochs that a state keeps.
const STORED_EPOCHS_MAX: usize = 16;

/// Returns the lineage of the leader that has sent `epochs`. An earlier release sends none.
pub(super) fn of_leader(epochs: &EpochStarts) -> Option<Lineage> {
    Some(Lineage {
        last_epoch: epochs.last()?.0,
        epochs: epochs[epochs.len().saturating_sub(STORED_EPOCHS_MAX)..].to_vec(),
    })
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
    let (Some(first), Some(last)) = (read.epochs.first(), read.epochs.last()) else {
        return false;
    };
    // Retention has removed the earlier epochs, unless they were omitted for lack of room.
    let was_deleted = epoch < first.0 && read.epochs.len() < STORED_EPOCHS_MAX;
    was_deleted
        || (last.0..=read.last_epoch).contains(&epoch)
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
        let read = of_leader(&starts(read)).unwrap();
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
        assert_eq!(diverges_at(&[(3, 100)], &[(0, 0), (4, 100)]), Some(100));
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
        let mut read = of_leader(&starts(&[(0, 0), (3, 100)])).unwrap();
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
