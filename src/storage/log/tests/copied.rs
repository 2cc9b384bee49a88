//! A log that begins with the batches that a mirror has copied.

use super::*;
use crate::DamagedTail;
use milena_wire::model::mirror::CopyBoundary;

const OWN_EPOCH: LeaderEpoch = LeaderEpoch(10);
const COLLIDING: i64 = 1;
const KEPT: i64 = 100;

fn boundary() -> CopyBoundary {
    CopyBoundary {
        first_own_epoch: OWN_EPOCH,
        kept_producers: KEPT..200,
        is_mirrored: true,
    }
}

/// Returns the first batch of a producer, as a leader has stored it.
fn first_of(producer: i64, offset: i64, epoch: LeaderEpoch) -> bytes::Bytes {
    let mut builder = BatchBuilder::new()
        .base_offset(Offset(offset))
        .leader_epoch(epoch)
        .producer(ProducerId(producer), ProducerEpoch(0), 0);
    builder.append(NOW, None, Some(b"value"), &[]);
    builder.build().unwrap()
}

fn copy() -> Fixture {
    let mut fixture = Fixture::new(small());
    fixture.log.set_copy_boundary(Some(boundary()));
    let batches = [first_of(COLLIDING, 0, EPOCH), first_of(KEPT, 1, EPOCH)];
    replicate(&mut fixture, &batches.concat());
    fixture
}

fn replicate(fixture: &mut Fixture, batches: &[u8]) {
    fixture.log.append_run_as_follower(batches, NOW).unwrap();
}

fn recover(fixture: &Fixture, boundary: Option<&CopyBoundary>) -> Result<Log, StorageError> {
    let options = RecoveryOptions {
        boundary,
        is_complete: true,
        damaged_tail: DamagedTail::Refuse,
        ..RecoveryOptions::default()
    };
    let input = RecoveryInput {
        recovery_point: fixture.log.recovery_point(),
        ..RecoveryInput::unknown()
    };
    let disk = Arc::new(fixture.disk.clone());
    let config = Arc::clone(&fixture.config);
    Log::open_with(disk, directory(), config, &input, NOW, options).map(|(log, _)| log)
}

/// Returns the offsets of the batches that each of the two producers can repeat.
fn remembered(producers: &ProducerStates) -> [Vec<i64>; 2] {
    [COLLIDING, KEPT].map(|id| {
        let entry = producers.get(ProducerId(id));
        let batches = entry.into_iter().flat_map(|entry| entry.recent());
        batches.map(|batch| batch.last_offset.0).collect()
    })
}

#[test]
fn a_leader_forgets_the_colliding_producers_when_its_own_epochs_begin() {
    let mut fixture = copy();
    fixture.log.assign_epoch(LeaderEpoch(OWN_EPOCH.0 - 1));
    assert_eq!(remembered(fixture.log.producers()), [vec![0], vec![1]]);
    fixture.log.assign_epoch(LeaderEpoch(OWN_EPOCH.0 + 5));
    assert_eq!(remembered(fixture.log.producers()), [vec![], vec![1]]);
}

#[test]
fn a_follower_a_recovery_and_an_upload_forget_them_at_the_first_own_batch_and_only_there() {
    let expected = [vec![2], vec![1]];
    // A roll writes a snapshot.
    for roll_at in [None, Some(2), Some(3)] {
        let mut fixture = copy();
        for (producer, offset) in [(COLLIDING, 2), (7, 3), (8, 4)] {
            if roll_at == Some(offset) {
                fixture.log.roll(NOW).unwrap();
            }
            let epoch = LeaderEpoch(OWN_EPOCH.0 + offset as i32);
            replicate(&mut fixture, &first_of(producer, offset, epoch));
        }
        fixture.flush();
        assert_eq!(remembered(fixture.log.producers()), expected);
        let recovered = recover(&fixture, Some(&boundary())).unwrap();
        assert_eq!(remembered(recovered.producers()), expected, "{roll_at:?}");
        let uploaded = fixture.log.reader().producers_at(Offset(5)).unwrap();
        assert_eq!(remembered(&uploaded), expected, "{roll_at:?}");
        fixture.log.truncate_to(Offset(4), NOW).unwrap();
        assert_eq!(remembered(fixture.log.producers()), expected, "{roll_at:?}");
    }
}

#[test]
fn an_open_transaction_outlasts_the_boundary_without_its_sequences() {
    let mut fixture = copy();
    let mut builder = BatchBuilder::new()
        .base_offset(Offset(2))
        .leader_epoch(EPOCH)
        .producer(ProducerId(COLLIDING), ProducerEpoch(0), 1)
        .transactional();
    builder.append(NOW, None, Some(b"value"), &[]);
    replicate(&mut fixture, &builder.build().unwrap());
    fixture.log.assign_epoch(OWN_EPOCH);
    assert_eq!(remembered(fixture.log.producers()), [vec![], vec![1]]);
    assert_eq!(fixture.log.first_unstable_offset(), Some(Offset(2)));
}

#[test]
fn a_gap_before_the_last_batch_is_no_damage_if_that_batch_was_copied() {
    let mut fixture = copy();
    replicate(&mut fixture, &first_of(7, 3, EPOCH));
    recover(&fixture, None).unwrap_err();
    let recovered = recover(&fixture, Some(&boundary())).unwrap();
    assert_eq!(recovered.log_end_offset(), Offset(4));
}
