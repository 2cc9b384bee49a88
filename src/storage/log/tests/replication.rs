//! Tests for follower appends and truncation.

use proptest::prelude::*;

use super::*;
use milena_wire::record::EndTransactionMarker;

/// Builds a leader's log with three idempotent batches in two leader epochs.
fn leader() -> Fixture {
    let mut leader = Fixture::new(LogConfig::default());
    for (epoch, value) in [(3, "a"), (3, "b"), (5, "c")] {
        let batch = batch_of(7, leader.log.log_end_offset().0 as i32, &[value]);
        let epoch = LeaderEpoch(epoch);
        leader.log.append_as_leader(&batch, epoch, NOW).unwrap();
    }
    leader
}

/// Returns the bytes that a fetch from `from` receives.
fn sent(leader: &Fixture, from: i64) -> Vec<u8> {
    let plan = leader
        .log
        .reader()
        .plan(Offset(from), 1 << 30, Offset(i64::MAX), true);
    bytes_of(&plan.unwrap()).to_vec()
}

fn epochs(log: &Log) -> Vec<Option<(LeaderEpoch, Offset)>> {
    let reader = log.reader();
    (0..8)
        .map(|epoch| reader.end_offset_for_epoch(LeaderEpoch(epoch)))
        .collect()
}

#[test]
fn follower_stores_identical_bytes_offsets_epochs_and_producers() {
    let leader = leader();
    let mut follower = Fixture::new(LogConfig::default());
    let bytes = sent(&leader, 0);
    let taken = follower.log.append_run_as_follower(&bytes, NOW).unwrap();
    assert_eq!(
        (taken.batches, taken.records, taken.bytes),
        (3, 3, bytes.len())
    );
    assert_eq!(sent(&follower, 0), bytes);
    assert_eq!(epochs(&follower.log), epochs(&leader.log));
    assert_eq!(follower.log.producers(), leader.log.producers());
    follower.kill_and_reopen();
    assert_eq!(sent(&follower, 0), bytes);
    assert_eq!(epochs(&follower.log), epochs(&leader.log));
}

#[test]
fn one_invalid_batch_rejects_the_whole_fetch() {
    let leader = leader();
    let good = sent(&leader, 0);
    let first = headers_of(
        &leader
            .log
            .reader()
            .plan(Offset(0), 1, Offset(9), true)
            .unwrap(),
    )[0];
    let size = first.size();
    let mut flipped = good.clone();
    *flipped.last_mut().unwrap() ^= 1;
    let mut short = good.clone();
    short[2 * size + 8..2 * size + 12].copy_from_slice(&3i32.to_be_bytes());
    let mut negative = good.clone();
    negative[2 * size..2 * size + 8].copy_from_slice(&(-5i64).to_be_bytes());
    let mut again = good.clone();
    again[2 * size..2 * size + 8].copy_from_slice(&1i64.to_be_bytes());
    let mut at_the_end = good.clone();
    at_the_end[2 * size..2 * size + 8].copy_from_slice(&i64::MAX.to_be_bytes());
    let mut older = good.clone();
    older[2 * size + 12..2 * size + 16].copy_from_slice(&2i32.to_be_bytes());
    for (what, bytes) in [
        ("a wrong checksum", flipped),
        ("a wrong length", short),
        ("a negative offset", negative),
        ("a repeated offset", again),
        ("the maximum offset", at_the_end),
        ("an older leader epoch", older),
    ] {
        let mut follower = Fixture::new(LogConfig::default());
        let refused = follower.log.append_run_as_follower(&bytes, NOW);
        assert!(refused.is_err(), "{what}");
        assert_eq!(follower.log.log_end_offset(), Offset(0), "{what}");
        assert_eq!(epochs(&follower.log), [None; 8], "{what}");
        let taken = follower.log.append_run_as_follower(&good, NOW).unwrap();
        assert_eq!(taken.batches, 3, "{what}");
    }
}

#[test]
fn follower_rejects_existing_offsets_and_ignores_a_partial_batch() {
    let leader = leader();
    let mut follower = Fixture::new(LogConfig::default());
    let bytes = sent(&leader, 0);
    let half = &bytes[..bytes.len() - 1];
    assert_eq!(
        follower
            .log
            .append_run_as_follower(half, NOW)
            .unwrap()
            .batches,
        2
    );
    assert!(matches!(
        follower.log.append_run_as_follower(&bytes, NOW),
        Err(AppendError::OutOfOrder {
            sent: Offset(0),
            log_end_offset: Offset(2)
        })
    ));
    let rest = sent(&leader, 2);
    assert_eq!(
        follower
            .log
            .append_run_as_follower(&rest, NOW)
            .unwrap()
            .batches,
        1
    );
    assert_eq!(sent(&follower, 0), bytes);
}

#[test]
fn follower_can_start_inside_a_batch_like_its_leader() {
    let mut leader = Fixture::new(LogConfig::default());
    leader.write(&["a", "b", "c"]);
    leader.write(&["d"]);
    leader.log.advance_log_start_offset(Offset(2));
    let mut follower = Fixture::new(LogConfig::default());
    follower.log.truncate_fully(Offset(2)).unwrap();
    let bytes = sent(&leader, 2);
    assert_eq!(
        follower
            .log
            .append_run_as_follower(&bytes, NOW)
            .unwrap()
            .batches,
        2
    );
    assert_eq!(follower.read_all(1 << 20), leader.read_all(1 << 20));
    follower.flush();
    follower.kill_and_reopen();
    assert_eq!(follower.log.log_start_offset(), Offset(2));
    assert_eq!(follower.read_all(1 << 20), leader.read_all(1 << 20));
}

#[test]
fn empty_leader_epoch_is_dropped_when_the_leader_becomes_a_follower() {
    let mut old = leader();
    old.log.assign_epoch(LeaderEpoch(7));
    let mut new = leader();
    let batch = batch(&["of epoch 6"]);
    new.log
        .append_as_leader(&batch, LeaderEpoch(6), NOW)
        .unwrap();
    old.log.truncate_to(Offset(3), NOW).unwrap();
    assert_eq!(epochs(&old.log)[7], None);
    old.log.assign_epoch(LeaderEpoch(7));
    let bytes = sent(&new, 3);
    assert_eq!(
        old.log.append_run_as_follower(&bytes, NOW).unwrap().batches,
        1
    );
    assert_eq!(epochs(&old.log), epochs(&new.log));
}

/// Builds a leader's log of plain batches, transactions, markers and epoch changes.
fn random_leader(steps: &[(u8, i64)], config: LogConfig) -> Fixture {
    let mut leader = Fixture::new(config);
    let mut sequences = [0; 3];
    let mut epoch = 0;
    for (kind, producer) in steps {
        let at = *producer as usize;
        let id = ProducerId(*producer);
        let batch = match kind {
            0 => batch(&["plain", "too"]),
            1 => {
                let builder = BatchBuilder::new().producer(id, ProducerEpoch(0), sequences[at]);
                let mut builder = builder.transactional();
                builder.append(NOW, None, Some(b"x"), &[]);
                sequences[at] += 1;
                ValidBatch::from_builder(builder.build().unwrap(), &mut Default::default()).unwrap()
            }
            2 => {
                let marker = EndTransactionMarker {
                    committed: sequences[at] % 2 == 0,
                    coordinator_epoch: 0,
                };
                let marker = marker.batch(id, ProducerEpoch(0), NOW).unwrap();
                ValidBatch::from_builder(marker, &mut Default::default()).unwrap()
            }
            _ => {
                epoch += 1;
                continue;
            }
        };
        leader
            .log
            .append_as_leader(&batch, LeaderEpoch(epoch), NOW)
            .unwrap();
    }
    leader
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn follower_matches_its_leader_for_any_fetch_and_segment_size(
        steps in prop::collection::vec((0u8..4, 0i64..3), 1..40),
        pieces in prop::collection::vec(1usize..700, 1..60),
        segment_bytes in 200u64..2000,
    ) {
        let small = LogConfig { segment_bytes, ..LogConfig::default() };
        let leader = random_leader(&steps, LogConfig { segment_bytes: 900, ..LogConfig::default() });
        let mut follower = Fixture::new(small);
        for piece in pieces.iter().chain(std::iter::repeat(&usize::MAX)) {
            let from = follower.log.log_end_offset().0;
            if from == leader.log.log_end_offset().0 {
                break;
            }
            let bytes = sent(&leader, from);
            let piece = &bytes[..bytes.len().min(*piece)];
            follower.log.append_run_as_follower(piece, NOW).unwrap();
        }
        let end = leader.log.log_end_offset();
        prop_assert_eq!(epochs(&follower.log), epochs(&leader.log));
        prop_assert_eq!(follower.log.producers(), leader.log.producers());
        let aborted = |log: &Log| log.reader().aborted_transactions(Offset(0), end).unwrap();
        prop_assert_eq!(aborted(&follower.log), aborted(&leader.log));
        prop_assert_eq!(follower.log.first_unstable_offset(), leader.log.first_unstable_offset());
        follower.kill_and_reopen();
        prop_assert_eq!(follower.log.log_end_offset(), end);
        prop_assert_eq!(aborted(&follower.log), aborted(&leader.log));
    }
}

#[test]
fn a_saved_tail_has_exactly_the_batches_that_the_truncation_removes() {
    let target = Path::new("/data/truncated/tail");
    for offset in 0..40 {
        let mut fixture = Fixture::new(small());
        fill(&mut fixture, 40);
        let stored = |fixture: &Fixture, directory: &Path| -> Vec<u8> {
            let files = fixture.disk.list(directory).unwrap().into_iter();
            let segments = files.filter(|file| file.name.ends_with(".log"));
            let read = |name: String| fixture.disk.read_file(&directory.join(name), 1 << 20);
            segments.flat_map(|file| read(file.name).unwrap()).collect()
        };
        let before = stored(&fixture, &directory());
        fixture.log.save_tail(Offset(offset), target).unwrap();
        fixture.log.truncate_to(Offset(offset), NOW).unwrap();
        let after = [stored(&fixture, &directory()), stored(&fixture, target)];
        assert!(after.concat() == before, "offset {offset}");
        assert_eq!(fixture.log.log_end_offset(), Offset(offset));
    }
}
