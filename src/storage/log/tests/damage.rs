use super::*;
use crate::StorageError;
use crate::segment::names::{FileKind, FileName};

const EVERYTHING: Offset = Offset(i64::MAX);

/// Inspects every segment.
fn inspect(fixture: &Fixture) -> Vec<Verdict> {
    let reader = fixture.log.reader();
    let bases: Vec<Offset> = {
        let view = reader.shared.view();
        view.segments.iter().map(|info| info.base_offset).collect()
    };
    let verdict = |base| {
        let mut inspection = reader.inspect(base).unwrap().expect("it is there");
        while !inspection.step().unwrap() {}
        inspection.conclude()
    };
    bases.into_iter().map(verdict).collect()
}

/// The offsets and byte range of a batch.
#[derive(Debug, Clone, Copy)]
struct BatchSpan {
    first: i64,
    next: i64,
    position: u64,
    end: u64,
}

/// The batches of one segment.
fn spans(fixture: &Fixture, segment: Offset) -> Vec<BatchSpan> {
    let path = directory().join(FileName::live(segment, FileKind::Log).to_string());
    let bytes = fixture.disk.read_file(&path, 1 << 20).unwrap();
    let mut position = 0;
    let mut found = Vec::new();
    for batch in batches(&bytes) {
        let (header, bytes) = batch.unwrap();
        let end = position + bytes.len() as u64;
        found.push(BatchSpan {
            first: header.base_offset.0,
            next: header.next_offset().0,
            position,
            end,
        });
        position = end;
    }
    found
}

fn log_of(segment: Offset) -> PathBuf {
    directory().join(FileName::live(segment, FileKind::Log).to_string())
}

/// Three segments, of batches with one to three records.
fn three_segments() -> Fixture {
    let mut fixture = Fixture::new(LogConfig {
        segment_bytes: 700,
        ..small()
    });
    while fixture.log.segments() < 3 {
        let next = fixture.log.log_end_offset().0;
        let values: Vec<String> = (next..=next + next % 3)
            .map(|n| format!("value {n}"))
            .collect();
        let values: Vec<&str> = values.iter().map(String::as_str).collect();
        fixture.write(&values);
    }
    fixture.flush();
    fixture
}

/// Reads from every offset with a small and a large limit, and returns the offsets that fail.
fn refused(fixture: &Fixture, expected: &[(i64, String)]) -> Vec<i64> {
    let reader = fixture.log.reader();
    let end = reader.log_end_offset().0;
    let read = |offset: i64, bytes_max| {
        let plan = match reader.plan(Offset(offset), bytes_max, EVERYTHING, true) {
            Ok(plan) => plan,
            Err(ReadError::Damaged(damage)) => {
                assert!((damage.first_offset.0..damage.next_offset.0).contains(&offset));
                return true;
            }
            Err(error) => panic!("{error}"),
        };
        assert!(!plan.is_empty(), "nothing at {offset}");
        let found: Vec<_> = records_of(&plan)
            .into_iter()
            .filter(|(at, _)| *at >= offset)
            .collect();
        let from = usize::try_from(offset).unwrap();
        assert_eq!(found[..], expected[from..from + found.len()]);
        assert_eq!(plan.next_offset().0, offset + found.len() as i64);
        false
    };
    (0..end)
        .filter(|offset| {
            let small = read(*offset, 1);
            let large = read(*offset, 1 << 20);
            assert_eq!(small, large, "at {offset}");
            small
        })
        .collect()
}

#[test]
fn every_flipped_bit_in_a_closed_segment_is_detected_and_never_served() {
    let fixture = three_segments();
    let expected = fixture.read_all(1 << 20);
    let segment = Offset(0);
    let spans = spans(&fixture, segment);
    assert!(spans.len() > 4, "{spans:?}");
    let length = usize::try_from(spans.last().unwrap().end).unwrap();
    for at in 0..length {
        let bit = u8::try_from(at % 8).unwrap();
        fixture.disk.flip_bit(&log_of(segment), at, bit).unwrap();
        let verdicts = inspect(&fixture);
        assert_eq!(verdicts[0], Verdict::Changed, "byte {at}");
        assert!(verdicts[1..].iter().all(|v| *v == Verdict::AsKnown));
        let hit = spans.iter().find(|span| span.end > at as u64).unwrap();
        let reader = fixture.log.reader();
        let [damage] = &reader.damages()[..] else {
            panic!("byte {at}: {:?}", reader.damages());
        };
        assert_eq!(
            (damage.segment, damage.position, damage.end),
            (segment, hit.position, hit.end),
            "byte {at}: {damage}"
        );
        let hidden: Vec<i64> = (hit.first..hit.next).collect();
        assert_eq!(refused(&fixture, &expected), hidden, "byte {at}: {damage}");

        fixture.disk.flip_bit(&log_of(segment), at, bit).unwrap();
        assert_eq!(inspect(&fixture)[0], Verdict::Changed);
        assert_eq!(reader.damages(), []);
        assert!(refused(&fixture, &expected).is_empty());
    }
}

#[test]
fn read_of_an_invalid_header_fails_and_requests_an_inspection() {
    #[derive(Debug, Default)]
    struct RecordingWatch(std::sync::Mutex<Vec<Suspect>>);
    impl DamageWatch for RecordingWatch {
        fn suspect(&self, suspect: Suspect) {
            self.0.lock().unwrap().push(suspect);
        }
    }
    let fixture = three_segments();
    let watch = Arc::new(RecordingWatch::default());
    fixture.log.watch_damage(watch.clone());
    let expected = fixture.read_all(1 << 20);
    let span = spans(&fixture, Offset(0))[2];
    // Corrupt the magic byte, which a reader detects without checking the CRC.
    let magic = usize::try_from(span.position).unwrap() + 16;
    fixture.disk.flip_bit(&log_of(Offset(0)), magic, 0).unwrap();
    let reader = fixture.log.reader();
    // The batches before it are still served.
    let limit = magic + 10;
    let plan = reader.plan(Offset(0), limit, EVERYTHING, true).unwrap();
    assert_eq!(plan.next_offset().0, span.first);
    let met = reader.plan(Offset(span.first), 1 << 20, EVERYTHING, true);
    let Err(ReadError::Storage(StorageError::Corrupt { path, detail })) = met else {
        panic!("{met:?}");
    };
    assert_eq!(path, log_of(Offset(0)));
    assert!(detail.contains(&format!("byte {}", span.position)));
    let suspects = watch.0.lock().unwrap().clone();
    let (log, segment) = suspects[0].upgrade().unwrap();
    assert_eq!(segment, Offset(0));
    let mut inspection = log.inspect(segment).unwrap().unwrap();
    while !inspection.step().unwrap() {}
    assert_eq!(inspection.conclude(), Verdict::Changed);
    let hidden: Vec<i64> = (span.first..span.next).collect();
    assert_eq!(refused(&fixture, &expected), hidden);
}

#[test]
fn timestamp_lookup_fails_only_for_the_damaged_range() {
    let mut fixture = Fixture::new(small());
    for n in 0..60_i64 {
        let value = format!("value {n}");
        fixture.append(&batch_at(&[&value], 1000 + n));
    }
    fixture.flush();
    let span = spans(&fixture, Offset(0))[5];
    let at = usize::try_from(span.end).unwrap() - 3;
    fixture.disk.flip_bit(&log_of(Offset(0)), at, 5).unwrap();
    inspect(&fixture);
    let reader = fixture.log.reader();
    let find = |time| reader.offset_for_timestamp(Timestamp(time));
    for n in (0..60).filter(|n| *n != 5) {
        let found = find(1000 + n).unwrap().expect("it is there");
        assert_eq!(found.offset.0, n);
    }
    assert!(matches!(find(1005), Err(StorageError::Corrupt { .. })));
    assert_eq!(reader.max_timestamp().unwrap().unwrap().offset.0, 59);
}

#[test]
fn damage_is_forgotten_when_its_segment_is_deleted() {
    let mut fixture = three_segments();
    fixture.disk.flip_bit(&log_of(Offset(0)), 70, 1).unwrap();
    inspect(&fixture);
    assert_eq!(fixture.log.reader().damages_count(), 1);
    let end = fixture.log.log_end_offset();
    let second = fixture.log.reader().rolled_segment_behind(Some(Offset(0)));
    fixture.log.advance_log_start_offset(second.unwrap());
    let deleted = fixture.log.delete_retained(NOW, end).unwrap();
    assert_eq!(deleted.len(), 1);
    assert_eq!(fixture.log.reader().damages_count(), 0);
}

#[test]
fn recorded_damage_applies_after_a_restart_until_reinspected() {
    let mut fixture = three_segments();
    let expected = fixture.read_all(1 << 20);
    let span = spans(&fixture, Offset(0))[1];
    let at = usize::try_from(span.end).unwrap() - 3;
    fixture.disk.flip_bit(&log_of(Offset(0)), at, 5).unwrap();
    inspect(&fixture);
    let known = fixture.log.reader().damages();
    fixture.close_and_reopen();
    assert_eq!(fixture.log.reader().damages(), []);
    fixture.log.reader().expect_damages(&known);
    let hidden: Vec<i64> = (span.first..span.next).collect();
    assert_eq!(refused(&fixture, &expected), hidden);
    fixture.disk.flip_bit(&log_of(Offset(0)), at, 5).unwrap();
    inspect(&fixture);
    assert!(refused(&fixture, &expected).is_empty());
}

#[test]
fn inspection_is_outdated_after_a_truncation() {
    let mut fixture = three_segments();
    fixture.disk.flip_bit(&log_of(Offset(0)), 70, 1).unwrap();
    let reader = fixture.log.reader();
    let mut inspection = reader.inspect(Offset(0)).unwrap().unwrap();
    while !inspection.step().unwrap() {}
    fixture.log.truncate_to(Offset(2), NOW).unwrap();
    assert_eq!(inspection.conclude(), Verdict::Outdated);
    assert_eq!(reader.damages(), []);
}

#[test]
fn recovery_skips_damage_below_the_recovery_point_without_truncating() {
    for clean in [true, false] {
        let mut fixture = Fixture::new(LogConfig::default());
        fill(&mut fixture, 30);
        let expected = fixture.read_all(1 << 20);
        fixture.log.close().unwrap();
        // Without indexes, recovery scans the whole segment.
        for kind in [FileKind::OffsetIndex, FileKind::TimeIndex] {
            let name = FileName::live(Offset(0), kind).to_string();
            fixture.disk.remove_file(&directory().join(name)).unwrap();
        }
        let span = spans(&fixture, Offset(0))[9];
        let at = usize::try_from(span.position).unwrap();
        fixture
            .disk
            .flip_bit(&log_of(Offset(0)), at + 8, 3)
            .unwrap();
        let report = fixture.reopen(&RecoveryInput {
            recovery_point: Offset(30),
            clean_shutdown: clean,
            ..RecoveryInput::unknown()
        });
        assert_eq!((report.bytes_cut, report.damages.len()), (0, 1));
        assert_eq!(fixture.log.log_end_offset(), Offset(30));
        assert_eq!(refused(&fixture, &expected), [9]);
        fill(&mut fixture, 31);
        assert_eq!(fixture.log.log_end_offset(), Offset(31));
    }
}

#[test]
fn producer_state_is_rebuilt_from_valid_batches_without_snapshots() {
    let mut fixture = Fixture::new(small());
    for sequence in 0..40 {
        fixture.append(&batch_of(7, sequence, &["x"]));
    }
    let spans = spans(&fixture, Offset(0));
    fixture.log.close().unwrap();
    for name in fixture.names() {
        if name.ends_with(".snapshot") {
            fixture.disk.remove_file(&path(&name)).unwrap();
        }
    }
    let magic = usize::try_from(spans[3].position).unwrap() + 8;
    fixture.disk.flip_bit(&log_of(Offset(0)), magic, 7).unwrap();
    fixture.reopen(&RecoveryInput {
        recovery_point: Offset(40),
        clean_shutdown: true,
        ..RecoveryInput::unknown()
    });
    assert_eq!(fixture.log.log_end_offset(), Offset(40));
    let again = fixture.append(&batch_of(7, 39, &["x"]));
    assert!(again.duplicate);
    assert_eq!(fixture.append(&batch_of(7, 40, &["x"])).first_offset.0, 40);
}

#[test]
fn rebuilt_index_skips_only_the_damaged_range() {
    let mut fixture = three_segments();
    let expected = fixture.read_all(1 << 20);
    let span = spans(&fixture, Offset(0))[2];
    fixture.log.close().unwrap();
    for kind in [FileKind::OffsetIndex, FileKind::TimeIndex] {
        let name = FileName::live(Offset(0), kind).to_string();
        fixture.disk.remove_file(&directory().join(name)).unwrap();
    }
    let magic = usize::try_from(span.position).unwrap() + 16;
    fixture.disk.flip_bit(&log_of(Offset(0)), magic, 0).unwrap();
    let report = fixture.reopen(&RecoveryInput {
        recovery_point: fixture.log.log_end_offset(),
        clean_shutdown: true,
        ..RecoveryInput::unknown()
    });
    assert_eq!(
        (report.indexes_rebuilt, &report.suspects[..]),
        (1, &[Offset(0)][..])
    );
    inspect(&fixture);
    let hidden: Vec<i64> = (span.first..span.next).collect();
    assert_eq!(refused(&fixture, &expected), hidden);
}

#[test]
fn repair_accepts_only_batches_that_match_the_damaged_range() {
    let fixture = three_segments();
    let path = log_of(Offset(0));
    let whole = fixture.disk.read_file(&path, 1 << 20).unwrap();
    let [before, span] = spans(&fixture, Offset(0))[..2] else {
        panic!("two batches");
    };
    let bytes = |span: BatchSpan| &whole[span.position as usize..span.end as usize];
    fixture
        .disk
        .flip_bit(&path, span.end as usize - 3, 1)
        .unwrap();
    let damaged = fixture.disk.read_file(&path, 1 << 20).unwrap();
    inspect(&fixture);
    let [damage] = &fixture.log.reader().damages()[..] else {
        panic!("one range");
    };
    let too_much = [bytes(span), &[0]].concat();
    let still_damaged = &damaged[span.position as usize..span.end as usize];
    for wrong in [&[], &too_much[..], still_damaged, bytes(before)] {
        assert!(!fixture.log.repair(damage, wrong).unwrap());
    }
    assert_eq!(fixture.disk.read_file(&path, 1 << 20).unwrap(), damaged);
    assert!(fixture.log.repair(damage, bytes(span)).unwrap());
    assert_eq!(fixture.disk.read_file(&path, 1 << 20).unwrap(), whole);
    inspect(&fixture);
    assert!(fixture.log.reader().damages().is_empty());
    assert!(
        !fixture.log.repair(damage, bytes(span)).unwrap(),
        "nothing is damaged"
    );
}

#[test]
fn a_wrong_leader_epoch_is_found_in_the_batch_that_contains_the_log_start() {
    let mut fixture = three_segments();
    let span = spans(&fixture, Offset::ZERO)[1];
    assert!(fixture.log.advance_log_start_offset(Offset(span.next - 1)));
    assert!(span.first < span.next - 1);
    let epoch = usize::try_from(span.position).unwrap() + 12;
    fixture
        .disk
        .flip_bit(&log_of(Offset::ZERO), epoch, 4)
        .unwrap();
    assert_eq!(inspect(&fixture)[0], Verdict::Changed);
    assert_eq!(fixture.log.reader().damages_count(), 1);
}

/// Returns an unflushed log with two batches in each of two epochs, one of which has a damaged epoch.
fn with_raised_epoch(batch_index: usize) -> Fixture {
    let mut fixture = Fixture::new(small());
    for epoch in [1, 1, 4, 4] {
        let log = &mut fixture.log;
        log.append_as_leader(&batch(&["x"]), LeaderEpoch(epoch), NOW)
            .unwrap();
    }
    let position = spans(&fixture, Offset::ZERO)[batch_index].position;
    let epoch = usize::try_from(position).unwrap() + 14;
    let flipped = fixture.disk.flip_bit(&log_of(Offset::ZERO), epoch, 5);
    flipped.unwrap();
    fixture
}

fn assert_true_epochs(fixture: &Fixture, damaged: usize) {
    let reader = fixture.log.reader();
    let epochs = Vec::from_iter((0..4).map(|offset| reader.epoch_for(Offset(offset))));
    let expected = [1, 1, 4, 4].map(|epoch| Some(LeaderEpoch(epoch)));
    assert_eq!(epochs, expected, "batch {damaged} is damaged");
    assert_eq!(inspect(fixture)[0], Verdict::Changed);
    assert_eq!(reader.damages_count(), 1);
}

#[test]
fn a_damaged_leader_epoch_does_not_replace_those_of_the_checkpoint() {
    for damaged in 0..4 {
        let mut fixture = with_raised_epoch(damaged);
        // After a power loss, an unflushed last batch can have an epoch that the checkpoint lacks.
        if damaged == 3 {
            fixture.flush();
        }
        fixture.kill_and_reopen();
        assert_true_epochs(&fixture, damaged);
    }
}

#[test]
fn a_damaged_leader_epoch_does_not_hide_later_ones_from_a_rebuilt_checkpoint() {
    let mut fixture = with_raised_epoch(1);
    let checkpoint = directory().join(LEADER_EPOCH_CHECKPOINT);
    fixture.disk.remove_file(&checkpoint).unwrap();
    fixture.kill_and_reopen();
    assert_true_epochs(&fixture, 1);
}
