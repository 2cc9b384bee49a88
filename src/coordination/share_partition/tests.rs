//! Scenarios of one share-partition. Ranges are written as (first offset, end offset, count).

mod delays;
mod random;

use std::iter::once;

use super::*;

const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;

pub(super) const CONFIG: DeliveryConfig = DeliveryConfig {
    lock_duration: Duration::from_millis(1_000),
    delivery_count_limit: 5,
    record_locks_max: 100,
    allows_renewal: true,
    has_dead_letter_topic: false,
    backoff: Backoff::NONE,
    is_scheduled: false,
};

/// A share-partition over an endless log of batches with ten records.
struct Fixture {
    partition: SharePartition,
    now: Moment,
}

impl Fixture {
    fn new(config: DeliveryConfig) -> Fixture {
        Fixture::loaded(config, Some(0), &[])
    }

    fn loaded(config: DeliveryConfig, start: Option<i64>, batches: &[StateBatch]) -> Fixture {
        let state = ShareState {
            state_epoch: 1,
            start_offset: start.map(Offset),
            batches: batches.to_vec(),
            log_epoch: None,
        };
        Fixture {
            partition: SharePartition::load(config, LeaderEpoch(3), &state, Offset(40)),
            now: Moment(0),
        }
    }

    fn acquire(&mut self, member: &str, mode: AcquireMode, max: i64) -> Vec<(i64, i64, i16)> {
        let Some(from) = self.partition.next_offset() else {
            return Vec::new();
        };
        let batches = (from.0 / 10..).map(|index| log_batch(index * 10..index * 10 + 10, true));
        let request = request(member, mode, max);
        let acquired = self.partition.acquire(&request, from, batches, self.now);
        acquired
            .iter()
            .map(|it| (it.first_offset.0, it.end_offset.0, it.delivery_count))
            .collect()
    }

    fn exactly(&mut self, member: &str, max: i64) -> Vec<(i64, i64, i16)> {
        self.acquire(member, AcquireMode::RecordLimit, max)
    }

    fn try_acknowledge(
        &mut self,
        member: &str,
        offsets: Range<i64>,
        kind: i8,
    ) -> Result<WriteNumber, AcknowledgeError> {
        let batch = (offsets.start, offsets.end - 1, &[kind][..]);
        let acknowledgements = Acknowledgements::parse(once(batch), true)?;
        self.partition
            .acknowledge(member, &acknowledgements, self.now)
    }

    /// Acknowledges records and stores the change.
    fn acknowledge(&mut self, member: &str, offsets: Range<i64>, kind: i8) {
        self.try_acknowledge(member, offsets, kind).unwrap();
        self.store();
    }

    fn store(&mut self) -> Option<StateWrite> {
        let write = self.partition.next_write()?;
        self.partition.handle_write_result(true);
        Some(write)
    }

    fn advance_to(&mut self, millis: u64) {
        self.now = Moment(millis);
        self.partition.handle_timeout(self.now);
    }
}

fn request(member: &str, mode: AcquireMode, records_max: i64) -> AcquireRequest {
    AcquireRequest {
        member: member.into(),
        mode,
        records_max,
        range_size: 20,
    }
}

fn log_batch(offsets: Range<i64>, is_deliverable: bool) -> LogBatch {
    LogBatch {
        offsets: Offset(offsets.start)..Offset(offsets.end),
        is_deliverable,
        due: None,
    }
}

fn stored(offsets: Range<i64>, state: DeliveryState, delivery_count: i16) -> StateBatch {
    StateBatch {
        first_offset: Offset(offsets.start),
        last_offset: Offset(offsets.end - 1),
        state,
        delivery_count,
    }
}

#[test]
fn only_the_batch_optimized_mode_exceeds_the_record_limit() {
    let mut fixture = Fixture::new(CONFIG);
    assert_eq!(fixture.exactly("a", 13), [(0, 13, 1)]);
    let acquired = fixture.acquire("b", AcquireMode::BatchOptimized, 30);
    assert_eq!(acquired, [(13, 40, 1), (40, 50, 1)]);
    assert_eq!(fixture.store(), None);
}

#[test]
fn accepting_in_order_stores_only_the_start_offset() {
    let mut fixture = Fixture::new(CONFIG);
    fixture.exactly("a", 10);
    fixture.exactly("b", 10);
    fixture.try_acknowledge("b", 10..20, ACCEPT).unwrap();
    let write = fixture.store().unwrap();
    assert_eq!(write.start_offset, Some(Offset(0)));
    assert_eq!(write.delivery_complete_count, 10);
    assert_eq!(
        write.batches,
        [stored(10..20, DeliveryState::Acknowledged, 1)]
    );
    fixture.try_acknowledge("a", 0..10, ACCEPT).unwrap();
    let write = fixture.store().unwrap();
    assert_eq!(write.start_offset, Some(Offset(20)));
    assert_eq!((write.delivery_complete_count, write.batches), (0, vec![]));
    assert!(fixture.partition.is_idle());
}

#[test]
fn invalid_acknowledgements_change_nothing() {
    let mut fixture = Fixture::new(DeliveryConfig {
        allows_renewal: false,
        ..CONFIG
    });
    fixture.exactly("a", 10);
    fixture.exactly("b", 10);
    fixture.acknowledge("a", 5..6, ACCEPT);
    let before = fixture.partition.window.clone();
    for (offsets, kind, error) in [
        (6..11, ACCEPT, AcknowledgeError::NotOwner),
        (0..10, ACCEPT, AcknowledgeError::NotAcquired),
        (6..21, ACCEPT, AcknowledgeError::PastAcquired),
        (0..1, RENEW, AcknowledgeError::RenewalDisabled),
        (0..1, 5, AcknowledgeError::Malformed),
    ] {
        assert_eq!(fixture.try_acknowledge("a", offsets, kind), Err(error));
    }
    assert_eq!(fixture.partition.window, before);
    assert_eq!(fixture.store(), None);
}

#[test]
fn malformed_batches_are_rejected() {
    type Batch = (i64, i64, &'static [i8]);
    let cases: [&[Batch]; 8] = [
        &[(5, 4, &[1])],
        &[(-1, 4, &[1])],
        &[(0, 4, &[])],
        &[(0, 4, &[1, 1])],
        &[(0, i64::MAX, &[1, 1])],
        &[(0, 4, &[1]), (4, 5, &[1])],
        &[(0, 0, &[-1])],
        &[(0, 1, &[1, 4])],
    ];
    for batches in cases {
        let parsed = Acknowledgements::parse(batches.iter().copied(), false);
        assert_eq!(parsed, Err(AcknowledgeError::Malformed), "{batches:?}");
    }
}

#[test]
fn a_renewed_lock_outlasts_the_others() {
    let mut fixture = Fixture::new(CONFIG);
    fixture.exactly("a", 10);
    fixture.advance_to(999);
    fixture.acknowledge("a", 0..4, RENEW);
    assert_eq!(fixture.partition.next_timeout(), Some(Moment(1_000)));
    fixture.advance_to(1_000);
    assert_eq!(fixture.partition.next_timeout(), Some(Moment(1_999)));
    fixture.store();
    assert_eq!(fixture.exactly("b", 7), [(4, 10, 2), (10, 11, 1)]);
    let late = fixture.try_acknowledge("a", 4..5, ACCEPT);
    assert_eq!(late, Err(AcknowledgeError::NotOwner));
}

#[test]
fn a_lock_that_expires_during_a_write_does_not_undo_an_acceptance() {
    let mut fixture = Fixture::new(CONFIG);
    fixture.exactly("a", 10);
    fixture.try_acknowledge("a", 5..10, ACCEPT).unwrap();
    fixture.partition.next_write().unwrap();
    fixture.advance_to(1_000);
    fixture.partition.handle_write_result(false);
    assert_eq!(fixture.exactly("b", 10), []);
    let expected = [
        stored(0..5, DeliveryState::Available, 1),
        stored(5..10, DeliveryState::Acknowledged, 1),
    ];
    assert_eq!(fixture.store().unwrap().batches, expected);
    assert_eq!(fixture.exactly("b", 6), [(0, 5, 2), (10, 11, 1)]);
}

#[test]
fn a_repeated_acknowledgement_is_confirmed_only_when_the_first_is_stored() {
    let mut fixture = Fixture::new(CONFIG);
    fixture.exactly("a", 10);
    fixture.try_acknowledge("a", 0..10, ACCEPT).unwrap();
    fixture.partition.next_write().unwrap();
    fixture.partition.handle_write_result(false);
    let write = fixture.try_acknowledge("a", 0..10, ACCEPT).unwrap();
    assert!(!fixture.partition.is_stored(write));
    fixture.store();
    assert!(fixture.partition.is_stored(write));
}

#[test]
fn failing_records_are_delivered_in_smaller_portions_and_then_archived() {
    let mut fixture = Fixture::new(CONFIG);
    let mut deliveries = Vec::new();
    while fixture.partition.start_offset() == Offset(0) {
        let acquired = fixture.acquire("a", AcquireMode::BatchOptimized, 10);
        deliveries.extend(acquired);
        fixture.partition.release_member("a");
        fixture.store();
    }
    let expected = [(0, 10, 1), (0, 10, 2), (0, 10, 3), (0, 5, 4), (0, 1, 5)];
    assert_eq!(deliveries, expected);
    assert_eq!(fixture.partition.take_counts().exhausted, 1);
    assert_eq!(fixture.exactly("a", 10), [(1, 2, 5)]);
}

#[test]
fn the_lock_limit_counts_unfinished_records() {
    let mut fixture = Fixture::new(CONFIG);
    assert_eq!(fixture.exactly("slow", 1), [(0, 1, 1)]);
    assert_eq!(fixture.exactly("a", 500), [(1, 100, 1)]);
    assert_eq!(fixture.partition.next_offset(), None);
    fixture.acknowledge("a", 1..100, ACCEPT);
    assert_eq!(fixture.exactly("a", 500), [(100, 199, 1)]);
}

#[test]
fn the_lock_limit_also_bounds_the_ranges_behind_a_slow_record() {
    let mut fixture = Fixture::new(CONFIG);
    fixture.exactly("slow", 1);
    while let [(first, end, _)] = fixture.exactly("a", 1)[..] {
        fixture.acknowledge("a", first..end, [ACCEPT, REJECT][first as usize % 2]);
    }
    assert_eq!(fixture.partition.window.spans().len(), 100);
}

#[test]
fn records_without_stored_state_are_delivered_again_after_a_load() {
    let batches = [
        stored(5..8, DeliveryState::Acknowledged, 1),
        stored(12..14, DeliveryState::Available, 1),
        stored(14..20, DeliveryState::Archived, 2),
    ];
    let mut fixture = Fixture::loaded(CONFIG, Some(3), &batches);
    let expected = [(3, 5, 1), (8, 12, 1), (12, 14, 2), (20, 22, 1)];
    assert_eq!(fixture.exactly("a", 10), expected);
}

#[test]
fn nothing_is_delivered_before_the_initial_start_offset_is_stored() {
    let mut fixture = Fixture::loaded(CONFIG, None, &[]);
    assert_eq!(fixture.exactly("a", 1), []);
    assert_eq!(fixture.store().unwrap().start_offset, Some(Offset(40)));
    assert_eq!(fixture.exactly("a", 1), [(40, 41, 1)]);
}

#[test]
fn compacted_and_aborted_records_are_archived() {
    let mut fixture = Fixture::new(CONFIG);
    fixture.exactly("a", 10);
    fixture.acknowledge("a", 0..10, RELEASE);
    let batches = [
        log_batch(6..12, true),
        log_batch(12..30, false),
        log_batch(1_000..1_002, true),
    ];
    let request = request("a", AcquireMode::BatchOptimized, 50);
    let partition = &mut fixture.partition;
    let acquired = partition.acquire(&request, Offset(0), batches.into_iter(), Moment(0));
    let firsts: Vec<_> = acquired.iter().map(|it| it.first_offset.0).collect();
    assert_eq!(firsts, [6, 10, 1_000]);
    let write = fixture.store().unwrap();
    assert_eq!(write.start_offset, Some(Offset(6)));
    assert_eq!(
        write.batches,
        [stored(12..1_000, DeliveryState::Archived, 0)]
    );
}

#[test]
fn retention_leaves_acquired_records_to_their_member() {
    let mut fixture = Fixture::new(CONFIG);
    fixture.exactly("a", 10);
    fixture.partition.skip(Offset(0)..Offset(50));
    fixture.acknowledge("a", 0..10, ACCEPT);
    assert_eq!(fixture.partition.start_offset(), Offset(50));
}

#[test]
fn an_undone_acquisition_is_not_a_delivery() {
    let mut fixture = Fixture::new(CONFIG);
    let request = request("a", AcquireMode::RecordLimit, 5);
    let partition = &mut fixture.partition;
    let acquired = partition.acquire(&request, Offset(0), once(log_batch(0..9, true)), Moment(0));
    partition.undo_acquisition("a", &acquired);
    assert_eq!(fixture.store(), None);
    assert_eq!(fixture.exactly("b", 7), [(0, 7, 1)]);
}

#[test]
fn a_rejected_record_is_archived_after_its_dead_letter() {
    let config = DeliveryConfig {
        has_dead_letter_topic: true,
        ..CONFIG
    };
    let mut fixture = Fixture::new(config);
    fixture.exactly("a", 3);
    fixture.try_acknowledge("a", 0..3, REJECT).unwrap();
    assert_eq!(fixture.partition.next_dead_letters(10), []);
    let write = fixture.store().unwrap();
    assert_eq!(write.batches, [stored(0..3, DeliveryState::Archiving, 1)]);

    let mut fixture = Fixture::loaded(config, Some(0), &write.batches);
    let letters = fixture.partition.next_dead_letters(2);
    let expected = DeadLetters {
        offsets: Offset(0)..Offset(2),
        delivery_count: 1,
        cause: DeadLetterCause::Rejected,
    };
    assert_eq!(letters, [expected]);
    fixture.partition.handle_dead_letters_done(&letters);
    assert_eq!(fixture.store().unwrap().start_offset, Some(Offset(2)));
}

#[test]
fn delivery_waits_for_a_verification_that_began_after_the_last_attach() {
    let partition = Fixture::loaded(CONFIG, Some(5), &[]).partition;
    let summary = |start| milena_wire::model::share::StateSummary {
        is_missing: false,
        state_epoch: 1,
        leader_epoch: LeaderEpoch(3),
        start_offset: Some(Offset(start)),
        delivery_complete_count: 0,
    };
    let mut scheduler = scheduler::Scheduler::default();
    scheduler.handle_attach();
    assert!(scheduler.start_verification(&partition));
    scheduler.handle_attach();
    assert!(!scheduler.start_verification(&partition));
    assert!(scheduler.verify(&partition, &summary(5)));
    assert_eq!(scheduler.next_offset(&partition), None);

    assert!(scheduler.start_verification(&partition));
    scheduler.handle_verification_failed();
    assert!(scheduler.start_verification(&partition));
    assert!(scheduler.verify(&partition, &summary(5)));
    assert_eq!(scheduler.next_offset(&partition), Some(Offset(5)));

    scheduler.handle_attach();
    assert!(scheduler.start_verification(&partition));
    assert!(!scheduler.verify(&partition, &summary(4)));
}
