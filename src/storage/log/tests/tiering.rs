//! Tests the log operations of tiered partitions.

use super::*;
use crate::producer_state::snapshot_path;
use milena_wire::record::EndTransactionMarker;

/// Local retention that keeps as little as possible.
const KEEP_NOTHING: (Option<i64>, Option<u64>) = (Some(0), Some(0));

fn transactional(producer: i64) -> ValidBatch {
    let mut builder = BatchBuilder::new()
        .producer(ProducerId(producer), ProducerEpoch(0), 0)
        .transactional();
    builder.append(NOW, None, Some(b"x"), &[]);
    ValidBatch::from_builder(builder.build().unwrap(), &mut Default::default()).unwrap()
}

/// Returns a log with the segments 0..2, 2..3 and an active one. Producer 5 starts a transaction at
/// offset 0 and aborts it in the active segment.
fn with_aborted_transaction() -> Fixture {
    let mut fixture = Fixture::new(small());
    fixture.append(&transactional(5));
    fixture.append(&batch_of(6, 0, &["a"]));
    fixture.log.roll(NOW).unwrap();
    fixture.append(&batch_of(6, 1, &["b"]));
    fixture.log.roll(NOW).unwrap();
    let marker = EndTransactionMarker {
        committed: false,
        coordinator_epoch: 1,
    };
    let bytes = marker.batch(ProducerId(5), ProducerEpoch(0), NOW).unwrap();
    fixture.append(&ValidBatch::from_builder(bytes, &mut Default::default()).unwrap());
    fixture
}

#[test]
fn local_retention_deletes_only_copied_segments_and_rolls_the_active_one() {
    let mut fixture = Fixture::new(small());
    fill(&mut fixture, 40);
    let reader = fixture.log.reader();
    let second = reader.backlog(Offset(0), 2).unwrap().oldest[1];
    let mut delete = |copied_end| {
        let deleted = fixture
            .log
            .delete_copied(NOW, Offset(40), copied_end, KEEP_NOTHING);
        deleted.unwrap();
        reader.log_start_offset()
    };
    assert_eq!(delete(Offset(0)), Offset(0));
    assert_eq!(delete(second.end_offset + -1), second.base_offset);
    let backlog = reader.backlog(second.end_offset + -1, usize::MAX).unwrap();
    assert_eq!(backlog.oldest.first(), Some(&second));
    assert_eq!(backlog.oldest.last().unwrap().end_offset, Offset(40));
    assert_eq!(
        (backlog.closed_bytes, backlog.active_bytes),
        (reader.size(), 0)
    );
    assert_eq!(delete(Offset(40)), Offset(40));
}

#[test]
fn an_export_has_the_transactions_that_a_later_segment_aborts() {
    let reader = with_aborted_transaction().log.reader();
    for base_offset in [0, 2] {
        let export = reader.export_segment(Offset(base_offset)).unwrap();
        let aborted: Vec<_> = export.aborted.iter().map(|it| it.first_offset).collect();
        assert_eq!((aborted, export.last_epoch), (vec![Offset(0)], Some(EPOCH)));
    }
    assert!(
        reader.export_segment(Offset(3)).is_err(),
        "the segment is active"
    );
}

#[test]
fn an_export_replays_a_missing_producer_snapshot() {
    let fixture = with_aborted_transaction();
    let reader = fixture.log.reader();
    let snapshot = || reader.export_segment(Offset(2)).unwrap().producer_snapshot;
    let expected = snapshot();
    for offset in [3, 2] {
        let path = snapshot_path(&directory(), Offset(offset));
        fixture.disk.remove_file(&path).unwrap();
        assert_eq!(snapshot(), expected);
    }
}

#[test]
fn a_restarted_log_keeps_the_producers_of_the_tier_across_a_crash() {
    let export = with_aborted_transaction()
        .log
        .reader()
        .export_segment(Offset(2));
    let snapshot = export.unwrap().producer_snapshot;
    let mut fixture = Fixture::new(small());
    fixture.write(&["stale"]);
    assert!(
        fixture
            .log
            .restart_with_producers(Offset(3), &snapshot[1..], NOW)
            .is_err()
    );
    assert_eq!(fixture.log.reader().bounds(), (Offset(0), Offset(1)));

    fixture
        .log
        .restart_with_producers(Offset(3), &snapshot, NOW)
        .unwrap();
    for end in 3..5 {
        fixture.kill_and_reopen();
        assert_eq!(fixture.log.reader().bounds(), (Offset(3), Offset(end)));
        assert_eq!(fixture.log.first_unstable_offset(), None);
        let retry = fixture.append(&batch_of(6, 1, &["b"]));
        assert_eq!((retry.duplicate, retry.first_offset), (true, Offset(2)));
        fixture.write(&["next"]);
    }
}
