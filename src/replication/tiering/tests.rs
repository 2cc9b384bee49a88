//! Tests the tiering decisions, mostly against failures that other brokers had.

use super::*;
use milena_wire::model::{CopiedSegment, ManifestId};

const NOW: Timestamp = Timestamp(10_000);
const SEGMENT_BYTES: u64 = 100;
const ACTIVE_BYTES: u64 = 30;

/// A tier with one segment per ten offsets, each with its end offset as the timestamp.
fn remote(offsets: Range<i64>) -> RemoteLog {
    let segments = (offsets.end - offsets.start).unsigned_abs() / 10;
    RemoteLog {
        generation: 0,
        manifest: Some(manifest(1)),
        log_start: Offset(offsets.start),
        end: Offset(offsets.end),
        last_epoch: Some(LeaderEpoch(2)),
        size_bytes: segments * SEGMENT_BYTES,
        segments,
        newest: Timestamp(offsets.end),
    }
}

fn manifest(sequence: u64) -> ManifestId {
    ManifestId {
        leader_epoch: LeaderEpoch(2),
        sequence,
        nonce: 0,
        checksum: 0,
    }
}

/// A committed local log whose segments start at `bases`, as seen beside `remote`.
fn local(remote: &RemoteLog, bases: &[i64]) -> LocalLog {
    let segments: Vec<_> = bases
        .windows(2)
        .map(|pair| LocalSegment {
            base_offset: Offset(pair[0]),
            end_offset: Offset(pair[1]),
            size: SEGMENT_BYTES,
            timestamp: Timestamp(pair[1]),
        })
        .filter(|segment| segment.end_offset > remote.resume_offset())
        .collect();
    let end = Offset(bases[bases.len() - 1] + 3);
    LocalLog {
        start: Offset(bases[0]),
        bytes: segments.len() as u64 * SEGMENT_BYTES + ACTIVE_BYTES,
        segments,
        high_watermark: end,
        last_stable_offset: end,
    }
}

fn retaining(ms: Option<i64>, bytes: Option<u64>) -> TierSettings {
    TierSettings {
        retention: Limits { ms, bytes },
        ..TierSettings::default()
    }
}

/// Returns settings under which the timestamps below `timestamp` have expired.
fn expiring_before(timestamp: i64) -> TierSettings {
    retaining(Some(NOW.0 - timestamp), None)
}

fn advance(offset: i64) -> RetentionStep {
    RetentionStep::Commit(RemoteLogChange::AdvanceStart(Offset(offset)))
}

/// Returns the offsets of the next segment to copy, given a manifest that matches `remote`.
fn next_copy(settings: &TierSettings, remote: &RemoteLog, local: &LocalLog) -> Option<Range<i64>> {
    match next_copy_step(
        Some(settings),
        remote,
        remote.log_start..remote.end,
        local,
        NOW,
    )? {
        CopyStep::Copy(segment) => Some(segment.base_offset.0..segment.end_offset.0),
        other => panic!("unexpected {other:?}"),
    }
}

fn replica(offsets: Range<i64>, epoch: Option<i32>) -> ReplicaLog {
    ReplicaLog {
        offsets: Offset(offsets.start)..Offset(offsets.end),
        epoch_at_remote_end: epoch.map(LeaderEpoch),
    }
}

fn copy_of(previous: Option<ManifestId>, sequence: u64, end: i64) -> RemoteLogChange {
    RemoteLogChange::Manifest {
        previous,
        next: manifest(sequence),
        size_bytes: SEGMENT_BYTES,
        segments: 1,
        copied: Some(CopiedSegment {
            end: Offset(end),
            last_epoch: Some(LeaderEpoch(2)),
            timestamp: Timestamp(end),
        }),
    }
}

/// KAFKA-20732.
#[test]
fn a_new_leader_counts_segments_that_are_both_local_and_remote_once() {
    let remote = remote(0..50);
    let local = local(&remote, &[0, 10, 20, 30, 40, 50, 60]);
    let step = |bytes| next_retention_step(&retaining(None, Some(bytes)), &remote, &local, NOW);
    assert_eq!(step(630), None);
    let search = RetentionStep::SearchManifest {
        expired_before: None,
        excess_bytes: 1,
    };
    assert_eq!(step(629), Some(search));
}

/// KAFKA-16073, KAFKA-15352.
#[test]
fn segments_are_removed_only_after_the_log_start_offset_is_committed() {
    let settings = expiring_before(75);
    let before = remote(0..50);
    let log = local(&before, &[40, 50, 60, 70, 80]);
    assert_eq!(
        next_retention_step(&settings, &before, &log, NOW),
        Some(advance(70))
    );
    let trim = |remote: &RemoteLog| {
        let log = local(remote, &[40, 50, 60, 70, 80]);
        next_copy_step(Some(&settings), remote, Offset(0)..Offset(50), &log, NOW)
    };
    assert!(matches!(trim(&before), Some(CopyStep::Copy(_))));
    assert_eq!(replica(40..83, Some(2)).deletable_end(&before), Offset(50));

    let after = before
        .apply(0, &RemoteLogChange::AdvanceStart(Offset(70)))
        .unwrap();
    assert_eq!(trim(&after), Some(CopyStep::Trim(Offset(70))));
    assert_eq!(replica(40..83, Some(2)).deletable_end(&after), Offset(70));
    assert_eq!(after.log_start_offset(Offset(40)), Offset(70));
}

/// KAFKA-16073.
#[test]
fn local_deletion_does_not_move_the_log_start_offset() {
    assert_eq!(remote(10..50).log_start_offset(Offset(50)), Offset(10));
    assert_eq!(
        RemoteLog::default().log_start_offset(Offset(50)),
        Offset(50)
    );
}

/// KAFKA-16511.
#[test]
fn a_leader_that_rolled_at_other_offsets_copies_and_expires_the_overlapping_segment() {
    let remote = remote(0..50);
    let log = local(&remote, &[35, 45, 55, 65]);
    assert_eq!(
        next_copy(&TierSettings::default(), &remote, &log),
        Some(45..55)
    );
    let step = |settings| next_retention_step(&settings, &remote, &log, NOW);
    assert_eq!(step(expiring_before(56)), Some(advance(55)));
    // The overlapping segment's bytes are in the tier in part, and are not counted again.
    assert_eq!(step(retaining(None, Some(630))), None);
    assert_eq!(step(retaining(None, Some(130))), Some(advance(50)));
    assert_eq!(step(retaining(None, Some(30))), Some(advance(55)));
}

/// KAFKA-19425, KAFKA-19952.
#[test]
fn expired_segments_are_deleted_without_the_store() {
    for remote in [RemoteLog::default(), remote(0..20)] {
        let log = local(&remote, &[0, 10, 20, 30, 40, 50]);
        let step = |settings| next_retention_step(&settings, &remote, &log, NOW);
        assert_eq!(step(expiring_before(41)), Some(advance(40)));
        assert_eq!(step(retaining(None, Some(200))), Some(advance(30)));
    }
}

#[test]
fn retention_keeps_local_segments_behind_a_remote_one_that_has_not_expired() {
    let remote = RemoteLog {
        newest: NOW,
        ..remote(0..20)
    };
    let log = local(&remote, &[20, 30, 40]);
    let step = next_retention_step(&expiring_before(41), &remote, &log, NOW);
    assert!(
        matches!(step, Some(RetentionStep::SearchManifest { .. })),
        "{step:?}"
    );
}

#[test]
fn retention_stops_at_the_high_watermark() {
    let remote = RemoteLog::default();
    let log = LocalLog {
        high_watermark: Offset(19),
        ..local(&remote, &[0, 10, 20, 30])
    };
    assert_eq!(
        next_retention_step(&expiring_before(99), &remote, &log, NOW),
        Some(advance(10))
    );
}

/// KAFKA-19599: the committed state is one value of constant size, whatever was copied before.
#[test]
fn a_commit_replaces_the_state_and_is_fenced_by_its_predecessor() {
    let first = RemoteLog::default()
        .apply(0, &copy_of(None, 1, 10))
        .unwrap();
    let change = copy_of(first.manifest, 2, 20);
    let second = first.apply(0, &change).unwrap();
    assert_eq!(
        (second.manifest, second.end),
        (Some(manifest(2)), Offset(20))
    );
    assert_eq!(
        second.apply(0, &change),
        Some(second),
        "a retry changes nothing"
    );
    assert_eq!(second.apply(0, &copy_of(first.manifest, 3, 20)), None);
    assert_eq!(first.discarded().apply(0, &change), None);
}

/// KAFKA-16780: all aborted transactions of a segment are known when it is copied.
#[test]
fn only_segments_below_the_last_stable_offset_are_copied() {
    let remote = remote(0..10);
    let copy = |stable| {
        let log = LocalLog {
            last_stable_offset: Offset(stable),
            ..local(&remote, &[0, 10, 20, 30])
        };
        next_copy(&TierSettings::default(), &remote, &log)
    };
    assert_eq!([copy(19), copy(20)], [None, Some(10..20)]);
}

/// KAFKA-15388.
#[test]
fn a_gap_before_the_local_log_keeps_the_tier() {
    let settings = TierSettings::default();
    let before = remote(0..20);
    let log = local(&before, &[40, 50, 60]);
    let step = next_copy_step(Some(&settings), &before, Offset(0)..Offset(20), &log, NOW);
    assert_eq!(step, Some(CopyStep::Skip(Offset(40))));
    assert_eq!(next_retention_step(&settings, &before, &log, NOW), None);
    let skip = RemoteLogChange::SkipTo(Offset(40));
    let after = before.apply(0, &skip).unwrap();
    assert_eq!(
        (after.log_start, after.end, after.last_epoch),
        (Offset(0), Offset(40), None)
    );
    assert_eq!(next_copy(&settings, &after, &log), Some(40..50));
    // The leader may have decided on a state that a copy has overtaken since.
    assert_eq!(remote(0..50).apply(0, &skip), Some(remote(0..50)));
    assert_eq!(
        RemoteLog::default().apply(0, &skip).unwrap().log_start,
        Offset(40)
    );
}

/// Redpanda 4624.
#[test]
fn a_segment_is_not_deletable_during_its_upload() {
    let before = remote(0..10);
    let log = replica(0..33, Some(2));
    assert_eq!(log.deletable_end(&RemoteLog::default()), Offset(0));
    assert_eq!(log.deletable_end(&before), Offset(10));
    let copied = copy_of(before.manifest, 2, 20);
    assert_eq!(
        log.deletable_end(&before.apply(0, &copied).unwrap()),
        Offset(20)
    );
    // A segment that expires during its upload does not come back with the commit.
    let expired = before
        .apply(0, &RemoteLogChange::AdvanceStart(Offset(30)))
        .unwrap();
    let after = expired.apply(0, &copied).unwrap();
    assert_eq!(
        (after.has_records(), after.resume_offset()),
        (false, Offset(30))
    );
}

/// Redpanda 8945.
#[test]
fn copying_continues_after_retention_has_emptied_the_tier() {
    let emptied = RemoteLog {
        log_start: Offset(40),
        size_bytes: 0,
        segments: 0,
        newest: NOW,
        ..remote(0..20)
    };
    let log = local(&emptied, &[40, 50, 60]);
    assert_eq!(
        next_copy(&TierSettings::default(), &emptied, &log),
        Some(40..50)
    );
    let after = emptied.apply(0, &copy_of(emptied.manifest, 2, 50)).unwrap();
    assert_eq!((after.has_records(), after.newest), (true, Timestamp(50)));
}

#[test]
fn a_read_only_tier_gets_no_copies_and_a_disabled_one_is_discarded() {
    let remote = remote(0..20);
    let log = local(&remote, &[20, 30, 40]);
    let frozen = TierSettings {
        is_copy_disabled: true,
        ..TierSettings::default()
    };
    assert_eq!(next_copy(&frozen, &remote, &log), None);
    let discarded = remote.discarded();
    let step =
        |settings, end| next_copy_step(settings, &discarded, Offset(0)..Offset(end), &log, NOW);
    assert_eq!(step(None, 20), Some(CopyStep::Discard));
    assert_eq!(step(Some(&frozen), 20), Some(CopyStep::Discard));
    assert_eq!(step(None, 0), None);
}

#[test]
fn a_segment_is_copied_when_either_lag_is_reached() {
    let remote = RemoteLog::default();
    let log = local(&remote, &[0, 10, 20]);
    let is_copied = |ms, bytes| {
        let settings = TierSettings {
            copy_lag: Limits { ms, bytes },
            ..TierSettings::default()
        };
        next_copy(&settings, &remote, &log).is_some()
    };
    assert!(!is_copied(Some(9_991), Some(131)));
    assert!(is_copied(Some(9_990), Some(131)));
    assert!(is_copied(Some(9_991), Some(130)));
    assert!(is_copied(Some(0), None));
}

#[test]
fn a_leader_whose_log_is_short_or_diverges_does_not_continue_the_tier() {
    let remote = remote(0..50);
    assert!(replica(0..50, Some(2)).continues(&remote));
    assert!(replica(50..50, None).continues(&remote));
    assert!(!replica(0..49, Some(2)).continues(&remote));
    assert!(!replica(0..0, None).continues(&remote));
    let diverging = replica(0..80, Some(1));
    assert!(!diverging.continues(&remote));
    assert_eq!(diverging.deletable_end(&remote), Offset(0));
}

#[test]
fn a_follower_restarts_from_the_tier_if_the_leader_cannot_serve_or_check_it() {
    let has_moved = |remote: RemoteLog, offset, epoch: Option<i32>| {
        let local = (Offset(50), Some(LeaderEpoch(3)));
        has_moved_to_tier(&remote, local, (Offset(offset), epoch.map(LeaderEpoch)))
    };
    assert!(has_moved(remote(0..50), 49, Some(2)));
    assert!(has_moved(remote(0..50), 50, Some(1)));
    assert!(has_moved(remote(0..60), 50, Some(2)));
    assert!(!has_moved(remote(0..50), 50, Some(2)));
    assert!(!has_moved(remote(0..60), 50, Some(3)));
    assert!(!has_moved(remote(0..60), 50, None));
    assert!(!has_moved(remote(0..60), 51, Some(1)));
    assert!(!has_moved(RemoteLog::default(), 0, None));
}
