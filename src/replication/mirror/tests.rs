use super::*;
use milena_wire::record::BatchBuilder;

fn batch(offset: i64, epoch: i32) -> Vec<u8> {
    let builder = BatchBuilder::new().base_offset(Offset(offset));
    let mut builder = builder.leader_epoch(LeaderEpoch(epoch));
    builder.append(Timestamp(offset), None, Some(b"value"), &[]);
    builder.build().unwrap().to_vec()
}

fn position(log_start: i64, log_end: i64) -> Position {
    Position {
        log_start: Offset(log_start),
        log_end: Offset(log_end),
        last_epoch: Some(LeaderEpoch(3)),
        high_watermark: Offset(log_end),
    }
}

#[test]
fn only_the_batches_before_an_unusable_one_are_copied() {
    let mut old_format = batch(6, 0);
    old_format[16] = 1;
    for (unusable, error) in [
        (old_format, UnusableBatch::OldFormat(Offset(6))),
        (batch(6, -1), UnusableBatch::NoEpoch(Offset(6))),
        (batch(10, 0), UnusableBatch::Early(Offset(6))),
    ] {
        let records = [batch(5, 0), unusable.clone()].concat();
        let usable = usable_batches(&records, Offset(5), Offset(10)).unwrap();
        assert_eq!((usable.bytes, usable.has_gap), (batch(5, 0).len(), false));
        assert_eq!(usable_batches(&unusable, Offset(6), Offset(10)), Err(error));
    }
}

#[test]
fn a_skipped_offset_is_a_gap() {
    let records = [batch(5, 0), batch(7, 0)].concat();
    let usable = usable_batches(&records, Offset(5), Offset(10)).unwrap();
    assert_eq!((usable.has_gap, usable.newest), (true, Timestamp(7)));
}

#[test]
fn tombstones_can_be_missing_only_after_their_retention() {
    let retention = Duration::from_millis(100);
    let is_possible = |now| may_miss_tombstones(Timestamp(1_000), retention, Timestamp(now));
    assert_eq!([0, 1_100, 1_101].map(is_possible), [false, false, true]);
}

#[test]
fn only_an_empty_log_skips_deleted_records_without_consent() {
    let source = OutOfRange {
        source_start: Offset(9),
        source_end: Offset(20),
        end_of_source_epoch: None,
    };
    let skip = Some(PartitionState::Realigning(Realignment::SkipTo(Offset(9))));
    assert_eq!(source.decide(position(5, 5), false), skip);
    assert_eq!(source.decide(position(4, 5), true), skip);
    let failed = source.decide(position(4, 5), false);
    assert!(matches!(failed, Some(PartitionState::Failed(_))));
    assert_eq!(source.decide(position(4, 20), false), None);
    assert_eq!(
        source.decide(position(4, 21), true),
        diverged(Offset(20), Offset(21))
    );
}

#[test]
fn a_batch_may_end_above_the_high_watermark_of_its_response() {
    let mut builder = BatchBuilder::new().leader_epoch(LeaderEpoch(0));
    for _ in 0..3 {
        builder.append(Timestamp(0), None, Some(b"value"), &[]);
    }
    let records = builder.build().unwrap();
    let usable = usable_batches(&records, Offset(0), Offset(2)).unwrap();
    assert_eq!(usable.bytes, records.len());
}
