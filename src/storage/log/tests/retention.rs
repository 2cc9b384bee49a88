use super::*;

fn reasons(deleted: &[DeletedFiles]) -> Vec<DeletionReason> {
    deleted.iter().map(|deleted| deleted.reason).collect()
}

/// One record per segment, with these timestamps.
fn segments(config: LogConfig, timestamps: &[i64]) -> Fixture {
    let mut fixture = Fixture::new(config);
    for timestamp in timestamps {
        fixture.append(&batch_at(&["x"], *timestamp));
        fixture.log.roll(NOW).unwrap();
    }
    fixture
}

fn by_time(retention_ms: i64) -> LogConfig {
    LogConfig {
        retention_ms: Some(retention_ms),
        ..LogConfig::default()
    }
}

#[test]
fn expired_segments_are_deleted_oldest_first() {
    let mut fixture = segments(by_time(100), &[10, 50, 20, 90]);
    fixture.log.advance_high_watermark(Offset(4));
    let deleted = fixture
        .log
        .delete_retained(Timestamp(150), Offset(4))
        .unwrap();
    assert_eq!(
        reasons(&deleted),
        [DeletionReason::Time],
        "50 is in the way of 20"
    );
    assert_eq!(fixture.log.log_start_offset(), Offset(1));
    // After a restart the timestamps come from the indexes.
    fixture.close_and_reopen();
    let deleted = fixture
        .log
        .delete_retained(Timestamp(151), Offset(4))
        .unwrap();
    assert_eq!(reasons(&deleted), [DeletionReason::Time; 2]);
    assert_eq!(fixture.log.log_start_offset(), Offset(3));
}

#[test]
fn expired_active_segment_is_rolled_and_deleted() {
    let mut fixture = Fixture::new(by_time(100));
    fixture.append(&batch_at(&["x"], 10));
    let deleted = fixture
        .log
        .delete_retained(Timestamp(111), Offset(1))
        .unwrap();
    assert_eq!(reasons(&deleted), [DeletionReason::Time]);
    assert_eq!(fixture.log.log_start_offset(), Offset(1));
    assert_eq!(fixture.log.log_end_offset(), Offset(1));
    let deleted = fixture
        .log
        .delete_retained(Timestamp(999), Offset(1))
        .unwrap();
    assert_eq!(deleted, [], "an empty active segment stays");
    assert_eq!(fixture.write(&["y"]).first_offset, Offset(1));
    assert_eq!(fixture.read_all(100), [(1, "y".to_owned())]);
}

#[test]
fn nothing_above_the_high_watermark_is_deleted() {
    let mut fixture = segments(by_time(100), &[10, 10, 10]);
    let deleted = fixture
        .log
        .delete_retained(Timestamp(500), Offset(1))
        .unwrap();
    assert_eq!(deleted.len(), 1);
}

#[test]
fn oldest_segments_are_deleted_while_the_log_exceeds_retention_bytes() {
    let mut fixture = segments(
        LogConfig {
            retention_ms: None,
            retention_bytes: Some(150),
            ..LogConfig::default()
        },
        &[1, 2, 3, 4],
    );
    assert_eq!(fixture.log.size(), 4 * 69);
    let deleted = fixture.log.delete_retained(NOW, Offset(4)).unwrap();
    assert_eq!(reasons(&deleted), [DeletionReason::Size]);
    assert_eq!(
        fixture.log.size(),
        3 * 69,
        "deleting two would leave less than retention.bytes"
    );
}

#[test]
fn compacted_log_deletes_only_below_the_log_start_offset() {
    let mut fixture = segments(
        LogConfig {
            deletes: false,
            compacts: true,
            retention_ms: Some(1),
            retention_bytes: Some(1),
            ..LogConfig::default()
        },
        &[1, 2, 3],
    );
    assert_eq!(fixture.log.delete_retained(NOW, Offset(3)).unwrap(), []);
    assert!(fixture.log.advance_log_start_offset(Offset(2)));
    assert!(!fixture.log.advance_log_start_offset(Offset(1)));
    let deleted = fixture.log.delete_retained(NOW, Offset(3)).unwrap();
    assert_eq!(reasons(&deleted), [DeletionReason::StartOffset; 2]);
}

#[test]
fn a_deleted_segment_is_renamed_at_once_and_unlinked_later() {
    let mut fixture = segments(by_time(100), &[10, 500]);
    let deleted = fixture
        .log
        .delete_retained(Timestamp(500), Offset(2))
        .unwrap();
    let names = fixture.names();
    assert!(names.contains(&"00000000000000000000.log.deleted".to_owned()));
    assert!(!names.contains(&"00000000000000000000.log".to_owned()));
    deleted[0].unlink(&fixture.disk).unwrap();
    deleted[0].unlink(&fixture.disk).unwrap();
    assert!(
        fixture
            .names()
            .iter()
            .all(|name| !name.ends_with(".deleted"))
    );
}

#[test]
fn future_timestamps_and_unlimited_retention_prevent_deletion() {
    let mut fixture = segments(by_time(100), &[10, 5_000, 20]);
    let deleted = fixture.log.delete_retained(Timestamp(400), Offset(3));
    assert_eq!(reasons(&deleted.unwrap()), [DeletionReason::Time]);
    let deleted = fixture.log.delete_retained(Timestamp(5_100), Offset(3));
    assert_eq!(deleted.unwrap(), [], "5000 is in the way of 20");
    fixture.log.set_config(Arc::new(LogConfig {
        retention_ms: None,
        ..LogConfig::default()
    }));
    let deleted = fixture.log.delete_retained(Timestamp(i64::MAX), Offset(3));
    assert_eq!(deleted.unwrap(), []);
    fixture.log.set_config(Arc::new(by_time(100)));
    let deleted = fixture.log.delete_retained(Timestamp(5_101), Offset(3));
    assert_eq!(reasons(&deleted.unwrap()), [DeletionReason::Time; 2]);
}

#[test]
fn zero_retention_bytes_deletes_the_active_segment_and_keeps_offsets() {
    let config = LogConfig {
        retention_ms: None,
        retention_bytes: Some(0),
        ..LogConfig::default()
    };
    let mut fixture = segments(config, &[1, 2]);
    fixture.write(&["in the active one"]);
    let deleted = fixture.log.delete_retained(NOW, Offset(3)).unwrap();
    assert_eq!(reasons(&deleted), [DeletionReason::Size; 3]);
    assert_eq!(fixture.log.log_start_offset(), Offset(3));
    assert_eq!(fixture.write(&["next"]).first_offset, Offset(3));
}

#[test]
fn empty_cleanup_policy_deletes_only_below_the_log_start_offset() {
    let config = LogConfig {
        deletes: false,
        ..by_time(1)
    };
    let mut fixture = segments(config, &[1, 2, 3]);
    assert_eq!(fixture.log.delete_retained(NOW, Offset(3)).unwrap(), []);
    fixture.log.advance_log_start_offset(Offset(1));
    let deleted = fixture.log.delete_retained(NOW, Offset(3)).unwrap();
    assert_eq!(reasons(&deleted), [DeletionReason::StartOffset]);
}
