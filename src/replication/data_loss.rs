//! Decides whether a replica that has lost records may go online.
//!
//! A log can be shorter than the previous run left it, or be missing together with its directory.
//! The broker collects the facts when it opens the log, and applies the [`Verdict`].
//!
//! Invariant: a replica that lacks committed records stays offline while it could be elected,
//! because as the leader it would make all others truncate. The only replica is an exception. An
//! unclean election compares the logs, so it needs no such protection.

use std::ops::Range;

use milena_wire::model::{BrokerId, Offset};

/// The records that other brokers have of a partition, seen from one of its replicas.
///
/// A replica is electable if it is in the ISR or is an eligible leader replica (KIP-966).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OtherReplicas {
    /// Others have all committed records, and this replica is not electable.
    Complete,
    /// Others have all committed records, but this replica is electable too.
    AlsoElectable,
    /// This is the only electable replica. The others may lack committed records.
    MaybeBehind,
    /// This is the only replica.
    None,
}

impl OtherReplicas {
    /// Classifies the other replicas of a partition that has one on `broker`.
    pub fn of(
        broker: BrokerId,
        replicas: &[BrokerId],
        isr: &[BrokerId],
        eligible: &[BrokerId],
    ) -> OtherReplicas {
        if !isr.contains(&broker) && !eligible.contains(&broker) {
            OtherReplicas::Complete
        } else if isr.len() + eligible.len() > 1 {
            OtherReplicas::AlsoElectable
        } else if replicas.len() > 1 {
            OtherReplicas::MaybeBehind
        } else {
            OtherReplicas::None
        }
    }

    /// Whether the cluster relies on the local replica to have all committed records.
    pub fn rely_on_local_replica(self) -> bool {
        self != OtherReplicas::Complete
    }

    /// Whether a replica whose log directory is missing may start empty in another directory.
    ///
    /// That requires that no records are lost, or that the operator has accepted the loss. A
    /// replica that other brokers rely on waits until another one is elected, uncleanly if need be.
    pub fn allow_empty_log(self, directory: MissingDirectory) -> bool {
        match self {
            OtherReplicas::Complete => directory != MissingDirectory::MayReturn,
            OtherReplicas::AlsoElectable | OtherReplicas::MaybeBehind => false,
            OtherReplicas::None => matches!(
                directory,
                MissingDirectory::DeclaredLost | MissingDirectory::Unknown
            ),
        }
    }
}

/// The state of a replica's log directory that the broker cannot find.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MissingDirectory {
    /// The operator has marked it as permanently lost.
    DeclaredLost,
    /// All configured directories work, so it is none of them.
    NotConfigured,
    /// All directories work, none was removed, and the metadata does not say which one it was. The
    /// replica had not been reported when a directory failed, and most likely had no records yet.
    Unknown,
    /// It may be one of the configured directories that are unusable or have failed.
    MayReturn,
}

/// The facts about a replica whose log is being opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OpeningReplica {
    pub others: OtherReplicas,
    /// Whether the controller knows that this log may be incomplete. It then compares the log with
    /// the others before it elects a leader, unless it runs an earlier release.
    pub is_unverified: bool,
    /// The recovery point that the previous run checkpointed.
    pub recovery_point: Offset,
    /// The high watermark that the previous run checkpointed.
    pub high_watermark: Offset,
    /// Whether unflushed records may have been lost, as after a power failure.
    pub may_lack_unflushed: bool,
}

/// The decision on a log that is being opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The log is intact, or can replicate the missing records from other brokers.
    Open,
    /// The log lacks committed records, but waiting cannot be expected to bring them back.
    OpenWithLoss(Loss),
    /// The replica must stay offline.
    StayOffline(Recovery),
}

/// The committed records that are missing at the end of a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("log ends at offset {log_end}, but {committed} was committed")]
pub struct Loss {
    pub log_end: Offset,
    pub committed: Offset,
}

/// The way in which a replica that has lost records returns online.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Recovery {
    /// Another electable replica has the records.
    #[error("{0}; it will be replicated again once another replica leads")]
    AwaitElection(Loss),
    /// No other replica is electable, but one may have more records. Once the controller knows of
    /// the loss, the replica is unverified and opens.
    #[error("{0}; the controller will compare it with the other replicas")]
    AwaitComparison(Loss),
    /// The log is empty, and the other replicas have at least some of the records.
    #[error(
        "{0}; no other replica was in the ISR, so restore its files or run `milena elect-leaders --election-type unclean`"
    )]
    AwaitOperator(Loss),
}

/// Returns the offset that a log with these checkpoints must reach. A power failure may lose
/// unflushed records, which must not keep the replica offline.
pub fn committed_end(
    recovery_point: Offset,
    high_watermark: Offset,
    may_lack_unflushed: bool,
) -> Offset {
    if may_lack_unflushed {
        recovery_point.min(high_watermark)
    } else {
        high_watermark
    }
}

impl OpeningReplica {
    /// Decides on a log that has the offsets `found`. A missing log has an empty range.
    pub fn check(&self, found: Range<Offset>) -> Verdict {
        let committed = committed_end(
            self.recovery_point,
            self.high_watermark,
            self.may_lack_unflushed,
        );
        if found.end >= committed {
            return Verdict::Open;
        }
        let loss = Loss {
            log_end: found.end,
            committed,
        };
        match self.others {
            OtherReplicas::Complete => Verdict::Open,
            OtherReplicas::AlsoElectable => Verdict::StayOffline(Recovery::AwaitElection(loss)),
            OtherReplicas::MaybeBehind if found.is_empty() => {
                Verdict::StayOffline(Recovery::AwaitOperator(loss))
            }
            OtherReplicas::MaybeBehind if !self.is_unverified => {
                Verdict::StayOffline(Recovery::AwaitComparison(loss))
            }
            OtherReplicas::MaybeBehind | OtherReplicas::None => Verdict::OpenWithLoss(loss),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::OtherReplicas::{AlsoElectable, Complete, MaybeBehind};
    use super::*;

    const ALL: [OtherReplicas; 4] = [Complete, AlsoElectable, MaybeBehind, OtherReplicas::None];

    /// A replica that had committed 900 records and flushed 400, and was then killed.
    fn replica(others: OtherReplicas) -> OpeningReplica {
        OpeningReplica {
            others,
            is_unverified: false,
            recovery_point: Offset(400),
            high_watermark: Offset(900),
            may_lack_unflushed: false,
        }
    }

    fn up_to(end: i64) -> Range<Offset> {
        Offset::ZERO..Offset(end)
    }

    fn loss(log_end: i64, committed: i64) -> Loss {
        Loss {
            log_end: Offset(log_end),
            committed: Offset(committed),
        }
    }

    #[test]
    fn other_replicas_are_classified_by_the_isr_and_the_eligible_leaders() {
        let of = |replicas: &[i32], isr: &[i32], eligible: &[i32]| {
            let ids = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect::<Vec<_>>();
            OtherReplicas::of(BrokerId(1), &ids(replicas), &ids(isr), &ids(eligible))
        };
        assert_eq!(of(&[1, 2], &[2], &[]), Complete);
        assert_eq!(of(&[1, 2], &[], &[2]), Complete);
        assert_eq!(of(&[1, 2], &[1, 2], &[]), AlsoElectable);
        assert_eq!(of(&[1, 2], &[2], &[1]), AlsoElectable);
        assert_eq!(of(&[1, 2], &[1], &[2]), AlsoElectable);
        assert_eq!(of(&[1, 2], &[1], &[]), MaybeBehind);
        assert_eq!(of(&[1, 2], &[], &[1]), MaybeBehind);
        assert_eq!(of(&[1], &[1], &[]), OtherReplicas::None);
    }

    #[test]
    fn a_log_that_reaches_its_high_watermark_opens() {
        for others in ALL {
            assert_eq!(replica(others).check(up_to(900)), Verdict::Open);
        }
    }

    #[test]
    fn a_short_log_stays_offline_while_it_could_lead_without_a_comparison() {
        let loss = loss(899, 900);
        assert_eq!(
            ALL.map(|others| replica(others).check(up_to(899))),
            [
                Verdict::Open,
                Verdict::StayOffline(Recovery::AwaitElection(loss)),
                Verdict::StayOffline(Recovery::AwaitComparison(loss)),
                Verdict::OpenWithLoss(loss),
            ]
        );
        let unverified = OpeningReplica {
            is_unverified: true,
            ..replica(MaybeBehind)
        };
        assert_eq!(unverified.check(up_to(899)), Verdict::OpenWithLoss(loss));
    }

    #[test]
    fn an_empty_log_never_leads_replicas_that_may_have_records() {
        for end in [0, 500] {
            let loss = loss(end, 900);
            assert_eq!(
                ALL.map(|others| replica(others).check(Offset(end)..Offset(end))),
                [
                    Verdict::Open,
                    Verdict::StayOffline(Recovery::AwaitElection(loss)),
                    Verdict::StayOffline(Recovery::AwaitOperator(loss)),
                    Verdict::OpenWithLoss(loss),
                ]
            );
        }
    }

    #[test]
    fn only_flushed_records_are_expected_after_a_power_failure() {
        let replica = OpeningReplica {
            may_lack_unflushed: true,
            ..replica(AlsoElectable)
        };
        assert_eq!(replica.check(up_to(400)), Verdict::Open);
        assert_eq!(
            replica.check(up_to(399)),
            Verdict::StayOffline(Recovery::AwaitElection(loss(399, 400)))
        );
    }

    #[test]
    fn a_replica_of_a_missing_directory_starts_empty_only_without_an_unaccepted_loss() {
        let allowed = |directory| ALL.map(|others| others.allow_empty_log(directory));
        assert_eq!(
            allowed(MissingDirectory::DeclaredLost),
            [true, false, false, true]
        );
        assert_eq!(
            allowed(MissingDirectory::NotConfigured),
            [true, false, false, false]
        );
        assert_eq!(
            allowed(MissingDirectory::Unknown),
            [true, false, false, true]
        );
        assert_eq!(allowed(MissingDirectory::MayReturn), [false; 4]);
    }
}
