use super::*;
use crate::disk::{Call, FaultyDisk};

fn plan(fixture: &Fixture, from: i64, bytes_max: usize, bound: i64, min_one: bool) -> ReadPlan {
    fixture
        .log
        .reader()
        .plan(Offset(from), bytes_max, Offset(bound), min_one)
        .unwrap()
}

fn offsets(plan: &ReadPlan) -> Vec<i64> {
    headers_of(plan)
        .iter()
        .map(|header| header.base_offset.0)
        .collect()
}

/// Runs `check` on a log with and without its cache of recent batches.
fn warm_and_cold(check: impl Fn(&Fixture)) {
    let mut fixture = Fixture::new(LogConfig {
        index_interval_bytes: 100,
        ..LogConfig::default()
    });
    for n in 0..20 {
        fixture.write(&[&format!("{n} a"), &format!("{n} b")]);
    }
    check(&fixture);
    fixture.log.close_idle().unwrap();
    check(&fixture);
}

#[test]
fn a_read_begins_with_the_batch_that_contains_its_offset() {
    warm_and_cold(|fixture| {
        assert_eq!(offsets(&plan(fixture, 0, 10, 40, true)), [0]);
        assert_eq!(offsets(&plan(fixture, 1, 10, 40, true)), [0]);
        assert_eq!(offsets(&plan(fixture, 21, 10, 40, true)), [20]);
        assert_eq!(offsets(&plan(fixture, 39, 10, 40, true)), [38]);
    });
}

#[test]
fn a_read_ends_between_batches_within_its_limit() {
    warm_and_cold(|fixture| {
        let size = plan(fixture, 0, 1, 40, true).length();
        for n in 1..6 {
            let expected: Vec<i64> = (0..n).map(|n| 4 + 2 * n).collect();
            let limit = size * n as usize;
            assert_eq!(offsets(&plan(fixture, 4, limit, 40, true)), expected);
            let found = plan(fixture, 4, limit + size - 1, 40, true);
            assert_eq!(offsets(&found), expected);
            assert_eq!(found.next_offset(), Offset(4 + 2 * n));
        }
        assert!(plan(fixture, 4, size - 1, 40, false).is_empty());
        assert_eq!(offsets(&plan(fixture, 4, size - 1, 40, true)), [4]);
    });
}

#[test]
fn a_read_never_goes_beyond_its_bound() {
    warm_and_cold(|fixture| {
        assert_eq!(offsets(&plan(fixture, 0, 10_000, 6, true)), [0, 2, 4]);
        assert_eq!(offsets(&plan(fixture, 0, 10_000, 7, true)), [0, 2, 4]);
        assert_eq!(offsets(&plan(fixture, 2, 10_000, 4, true)), [2]);
        assert!(plan(fixture, 6, 10_000, 6, true).is_empty());
        assert!(plan(fixture, 6, 10_000, 7, true).is_empty());
        assert!(plan(fixture, 8, 10_000, 6, true).is_empty());
        assert_eq!(offsets(&plan(fixture, 0, 10_000, 999, true)).len(), 20);
    });
}

#[test]
fn out_of_range_offsets_are_rejected() {
    let mut fixture = Fixture::new(small());
    fill(&mut fixture, 5);
    fixture.log.advance_log_start_offset(Offset(2));
    let reader = fixture.log.reader();
    for offset in [-1, 1, 6] {
        let refused = reader.plan(Offset(offset), 100, Offset(5), true);
        assert!(
            matches!(refused, Err(ReadError::OffsetOutOfRange { .. })),
            "{offset}"
        );
    }
    assert!(plan(&fixture, 5, 100, 5, true).is_empty());
    assert_eq!(fixture.read_all(1000), numbered(2..5));
}

#[test]
fn read_at_a_compacted_offset_starts_at_the_next_batch() {
    let mut fixture = Fixture::new(small());
    let sent = |base: i64| {
        let mut builder = BatchBuilder::new().base_offset(Offset(base));
        builder.append(NOW, None, Some(b"x"), &[]);
        builder.build().unwrap()
    };
    for base in [10, 20, 40] {
        fixture.log.append_as_follower(&sent(base), NOW).unwrap();
    }
    fixture.log.roll(NOW).unwrap();
    fixture.log.append_as_follower(&sent(60), NOW).unwrap();
    // The second segment starts at 41, and offsets 41 to 59 do not exist.
    for (from, found) in [(10, 10), (11, 20), (39, 40), (41, 60), (50, 60), (60, 60)] {
        assert_eq!(
            offsets(&plan(&fixture, from, 1, 61, true)),
            [found],
            "{from}"
        );
    }
    fixture.log.close_idle().unwrap();
    assert_eq!(offsets(&plan(&fixture, 45, 1, 61, true)), [60]);
}

#[test]
fn read_plan_stays_valid_after_its_segment_is_deleted() {
    let mut fixture = Fixture::new(small());
    fill(&mut fixture, 40);
    let old = plan(&fixture, 0, 500, 40, true);
    let expected = records_of(&old);
    fixture.log.advance_log_start_offset(Offset(39));
    for deleted in fixture.log.delete_retained(NOW, Offset(40)).unwrap() {
        deleted.unlink(&fixture.disk).unwrap();
    }
    assert_eq!(records_of(&old), expected);
    assert!(
        !fixture
            .names()
            .contains(&"00000000000000000000.log".to_owned())
    );
}

#[test]
fn index_entry_that_points_at_no_batch_is_ignored() {
    let mut fixture = Fixture::new(LogConfig {
        index_interval_bytes: 100,
        ..LogConfig::default()
    });
    fill(&mut fixture, 50);
    fixture.log.close_idle().unwrap();
    let index = path("00000000000000000000.index");
    let length = fixture.disk.read_file(&index, 1000).unwrap().len();
    for entry in 0..length / 8 {
        fixture.disk.flip_bit(&index, entry * 8 + 7, 2).unwrap();
    }
    for from in 0..50 {
        assert_eq!(offsets(&plan(&fixture, from, 1, 50, true)), [from]);
        assert_eq!(offsets(&plan(&fixture, from, 300, 50, true))[0], from);
    }
    assert_eq!(fixture.read_all(300), numbered(0..50));
}

#[test]
fn only_the_freshly_written_tail_is_warm() {
    let mut fixture = Fixture::new(small());
    fill(&mut fixture, 40);
    assert!(plan(&fixture, 39, 100, 40, true).is_warm());
    assert!(!plan(&fixture, 0, 100, 40, true).is_warm());
    fixture.close_and_reopen();
    assert!(!plan(&fixture, 39, 100, 40, true).is_warm());
}

#[test]
fn timestamp_lookup_finds_the_first_record_at_or_after_the_target() {
    let mut fixture = Fixture::new(LogConfig {
        segment_bytes: 400,
        index_interval_bytes: 100,
        ..LogConfig::default()
    });
    let mut all = Vec::new();
    for n in 0..40_i64 {
        // Every third batch is late.
        let timestamp = if n % 3 == 2 { n * 10 - 55 } else { n * 10 };
        fixture.append(&batch_at(&["a", "b"], timestamp.max(0)));
        all.extend([(timestamp.max(0), 2 * n), (timestamp.max(0) + 1, 2 * n + 1)]);
    }
    for reopened in [false, true] {
        if reopened {
            fixture.close_and_reopen();
        }
        let reader = fixture.log.reader();
        for target in -1..400 {
            let expected = all.iter().find(|(timestamp, _)| *timestamp >= target);
            let found = reader.offset_for_timestamp(Timestamp(target)).unwrap();
            let found = found.map(|found| (found.timestamp.0, found.offset.0));
            assert_eq!(found.as_ref(), expected, "{target}");
        }
        let max = reader.max_timestamp().unwrap().unwrap();
        assert_eq!((max.timestamp, max.offset), (Timestamp(391), Offset(79)));
        assert_eq!(max.leader_epoch, EPOCH);
    }
}

#[test]
fn end_offset_for_epoch_follows_the_appended_epochs() {
    let mut fixture = Fixture::new(small());
    for epoch in [1, 1, 4] {
        fixture
            .log
            .append_as_leader(&batch(&["x"]), LeaderEpoch(epoch), NOW)
            .unwrap();
    }
    let end = |epoch| {
        fixture
            .log
            .reader()
            .end_offset_for_epoch(LeaderEpoch(epoch))
    };
    assert_eq!(end(1), Some((LeaderEpoch(1), Offset(2))));
    assert_eq!(end(3), Some((LeaderEpoch(1), Offset(2))));
    assert_eq!(end(4), Some((LeaderEpoch(4), Offset(3))));
    assert_eq!(end(5), None);
}

#[test]
fn aborted_transactions_are_found_over_segments_and_restarts() {
    use milena_wire::record::EndTransactionMarker;
    let mut fixture = Fixture::new(LogConfig {
        segment_bytes: 300,
        ..LogConfig::default()
    });
    let data = |sequence| {
        let mut builder = BatchBuilder::new()
            .producer(ProducerId(5), ProducerEpoch(0), sequence)
            .transactional();
        builder.append(NOW, None, Some(b"x"), &[]);
        ValidBatch::from_builder(builder.build().unwrap(), &mut Default::default()).unwrap()
    };
    let marker = |committed| {
        let marker = EndTransactionMarker {
            committed,
            coordinator_epoch: 1,
        };
        let bytes = marker.batch(ProducerId(5), ProducerEpoch(0), NOW).unwrap();
        ValidBatch::from_builder(bytes, &mut Default::default()).unwrap()
    };
    fixture.append(&data(0));
    fixture.append(&marker(true));
    fixture.append(&data(1));
    fill(&mut fixture, 12);
    assert_eq!(fixture.log.first_unstable_offset(), Some(Offset(0)));
    fixture.log.advance_high_watermark(Offset(12));
    assert_eq!(fixture.log.first_unstable_offset(), Some(Offset(2)));
    fixture.append(&marker(false));
    let expect = |fixture: &Fixture| {
        let reader = fixture.log.reader();
        let found = reader.aborted_transactions(Offset(0), Offset(13)).unwrap();
        assert_eq!(found.len(), 1);
        assert_eq!(
            (found[0].first_offset, found[0].last_offset),
            (Offset(2), Offset(12))
        );
    };
    expect(&fixture);
    fixture.close_and_reopen();
    expect(&fixture);
    fixture
        .disk
        .remove_file(&path("00000000000000000010.txnindex"))
        .ok();
    fixture.reopen(&RecoveryInput::unknown());
    expect(&fixture);
}

#[test]
fn wrong_position_hint_does_not_change_a_read() {
    let mut fixture = Fixture::new(small());
    fill(&mut fixture, 100);
    let reader = fixture.log.reader();
    let plan = |from| reader.plan(Offset(from), 300, Offset(i64::MAX), true);
    let expected = records_of(&plan(3).unwrap());
    assert_eq!(expected[0].0, 3);
    for position in [0, 1, 77, 5_000] {
        reader
            .shared
            .view()
            .tail
            .add_read_hint(Offset(0), Offset(3), position);
        assert_eq!(records_of(&plan(3).unwrap()), expected);
    }
}

#[test]
fn sequential_read_needs_no_search() {
    let disk = FaultyDisk::new(Arc::new(MemoryDisk::new()));
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let config = Arc::new(LogConfig {
        index_interval_bytes: 1 << 20,
        ..LogConfig::default()
    });
    let mut log = Log::open(shared, directory(), config, &RecoveryInput::unknown(), NOW)
        .unwrap()
        .0;
    for _ in 0..1000 {
        log.append_as_leader(&batch(&[&"x".repeat(1000)]), EPOCH, NOW)
            .unwrap();
    }
    let reader = log.reader();
    let plan = |from| reader.plan(from, 1, Offset(i64::MAX), true);
    let first = plan(Offset(500)).unwrap();
    // Without an index the first plan read hundreds of headers. The next must read only one.
    disk.fail_after(Call::Read, 1);
    let second = plan(first.next_offset()).unwrap();
    assert_eq!(second.next_offset(), Offset(502));
}

/// Returns a plan's available bytes and whether more can be appended to its range.
fn behind(plan: &ReadPlan) -> (usize, bool) {
    (plan.available(), !plan.is_complete())
}

#[test]
fn available_bytes_count_up_to_the_limit_even_inside_a_batch() {
    warm_and_cold(|fixture| {
        let size = plan(fixture, 0, 1, 40, true).length();
        let expected = |bytes| (bytes, true);
        for limit in [size, 2 * size + 7, 5 * size - 1] {
            let found = plan(fixture, 0, limit, 40, true);
            assert_eq!(behind(&found), expected(limit));
            assert_eq!(found.length(), limit / size * size);
        }
        let first_alone = plan(fixture, 0, 1, 40, true);
        assert_eq!(behind(&first_alone), expected(size), "it comes whole");
        let refused = plan(fixture, 0, 7, 40, false);
        assert_eq!((refused.length(), behind(&refused)), (0, expected(7)));
        let bounded = plan(fixture, 0, 1 << 20, 6, true);
        assert_eq!(behind(&bounded), expected(3 * size));
        let last = plan(fixture, 38, 1 << 20, 40, true);
        assert_eq!(behind(&last), expected(last.length()));
        assert_eq!(behind(&plan(fixture, 40, 1 << 20, 40, true)), expected(0));
    });
}

#[test]
fn plan_in_a_closed_segment_is_complete() {
    let mut fixture = Fixture::new(LogConfig::default());
    fill(&mut fixture, 10);
    fixture.log.roll(NOW).unwrap();
    let may_grow = |from, bound| behind(&plan(&fixture, from, 1 << 20, bound, true)).1;
    assert!(!may_grow(3, 10));
    assert!(may_grow(3, 9), "its last record is not committed yet");
    assert!(
        may_grow(10, 10),
        "the next record goes into the new segment"
    );
    fixture.write(&["new"]);
    let may_grow = |from| behind(&plan(&fixture, from, 1, 11, true)).1;
    assert_eq!([3, 9, 10].map(may_grow), [false, false, true]);
}

/// Plans a read of 40 batches as an arbiter does, `age_ms` after they were appended.
fn plan_later(
    fixture: &Fixture,
    from: i64,
    age_ms: i64,
) -> (ReadPlan, Option<crate::DeferredRead>) {
    let reader = fixture.log.reader();
    let now = Timestamp(NOW.0 + age_ms);
    let planned = reader.plan_or_defer((Offset(from), Offset(40)), 1 << 20, true, now);
    planned.unwrap()
}

#[test]
fn only_fresh_records_and_a_short_end_of_the_log_are_read_without_a_detour() {
    let mut fixture = Fixture::new(LogConfig::default());
    for _ in 0..40 {
        fixture.write(&[&"x".repeat(10_000)]);
    }
    for (from, age_ms) in [(0, 0), (38, 60_000), (40, 60_000)] {
        let (plan, deferred) = plan_later(&fixture, from, age_ms);
        assert!(deferred.is_none() && plan.is_warm());
        assert_eq!(offsets(&plan), (from..40).collect::<Vec<_>>());
    }
    let (estimate, deferred) = plan_later(&fixture, 0, 60_000);
    let loaded = deferred.unwrap().run().unwrap().unwrap();
    assert_eq!(
        (estimate.length(), estimate.available()),
        (0, loaded.length())
    );
    assert_eq!(offsets(&loaded), (0..40).collect::<Vec<_>>());
}

#[test]
fn a_deferred_read_returns_nothing_from_a_log_that_was_truncated_since() {
    let mut fixture = Fixture::new(small());
    fill(&mut fixture, 40);
    let (_, deferred) = plan_later(&fixture, 0, 60_000);
    fixture.log.truncate_to(Offset(1), NOW).unwrap();
    fixture.write(&["of another leader"]);
    assert!(deferred.unwrap().run().unwrap().is_none());
}

#[test]
fn no_aborted_transaction_is_missed_while_retention_deletes_a_segment() {
    use milena_wire::record::EndTransactionMarker;
    let disk = FaultyDisk::new(Arc::new(MemoryDisk::new()));
    // Each segment has one record and its abort marker.
    let config = Arc::new(LogConfig {
        segment_bytes: 160,
        ..LogConfig::default()
    });
    let input = RecoveryInput::unknown();
    let (mut log, _) = Log::open(Arc::new(disk.clone()), directory(), config, &input, NOW).unwrap();
    let abort = EndTransactionMarker {
        committed: false,
        coordinator_epoch: 1,
    };
    for id in (0..5).map(ProducerId) {
        let mut data = BatchBuilder::new()
            .producer(id, ProducerEpoch(0), 0)
            .transactional();
        data.append(NOW, None, Some(b"x"), &[]);
        for bytes in [data.build(), abort.batch(id, ProducerEpoch(0), NOW)] {
            let batch = ValidBatch::from_builder(bytes.unwrap(), &mut Default::default());
            log.append_as_leader(&batch.unwrap(), EPOCH, NOW).unwrap();
        }
        log.advance_high_watermark(log.log_end_offset());
    }
    assert_eq!(log.segments(), 5);
    let reader = log.reader();
    disk.before_open(format!("{:020}.txnindex", 2), move || {
        log.advance_log_start_offset(Offset(2));
        assert_eq!(log.delete_retained(NOW, Offset(10)).unwrap().len(), 1);
    });
    let found = reader.aborted_transactions(Offset(2), Offset(10)).unwrap();
    let first_offsets: Vec<i64> = found.iter().map(|it| it.first_offset.0).collect();
    assert_eq!(
        (first_offsets, reader.segments_count()),
        (vec![2, 4, 6, 8], 4)
    );
}
