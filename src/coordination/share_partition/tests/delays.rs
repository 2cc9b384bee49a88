//! Scenarios of backoff and of scheduled records.

use super::*;
use milena_wire::model::Timestamp;
use milena_wire::model::share::Waiting;

const WITH_BACKOFF: DeliveryConfig = DeliveryConfig {
    backoff: Backoff {
        first: Duration::from_secs(2),
        max: Duration::from_secs(5),
    },
    ..CONFIG
};
const SCHEDULED: DeliveryConfig = DeliveryConfig {
    is_scheduled: true,
    record_locks_max: 2_000,
    ..CONFIG
};

impl Fixture {
    fn waiting(&self) -> Waiting {
        self.partition.waiting(Timestamp(0))
    }

    /// Accepts whatever can be delivered now from a log of single records, and returns their offsets.
    fn drain(&mut self, end: i64, due_ms: impl Fn(i64) -> u64) -> Vec<i64> {
        let mut accepted = Vec::new();
        while let Some(from) = self.partition.next_offset().filter(|from| from.0 < end) {
            let now = self.now;
            let batches = (from.0..end).map(|offset| LogBatch {
                due: Some(Moment(due_ms(offset))).filter(|due| *due > now),
                ..log_batch(offset..offset + 1, true)
            });
            let request = request("a", AcquireMode::RecordLimit, 500);
            for range in self.partition.acquire(&request, from, batches, now) {
                let offsets = range.first_offset.0..range.end_offset.0;
                self.acknowledge("a", offsets.clone(), ACCEPT);
                accepted.extend(offsets);
            }
        }
        accepted
    }
}

#[test]
fn the_backoff_doubles_up_to_its_maximum_while_other_records_flow() {
    let mut fixture = Fixture::new(WITH_BACKOFF);
    fixture.exactly("a", 1);
    for (count, delay_ms) in [(2, 2_000), (3, 4_000), (4, 5_000)] {
        fixture.acknowledge("a", 0..1, RELEASE);
        let due_ms = fixture.now.0 + delay_ms;
        assert_eq!(fixture.waiting().next_due, Some(Timestamp(due_ms as i64)));
        assert!(!fixture.partition.is_idle());
        fixture.advance_to(due_ms - 1);
        let (other, ..) = fixture.exactly("b", 1)[0];
        fixture.acknowledge("b", other..other + 1, ACCEPT);
        assert_eq!(fixture.partition.next_timeout(), Some(Moment(due_ms)));
        fixture.advance_to(due_ms);
        assert_eq!(fixture.exactly("a", 1), [(0, 1, count)]);
    }
}

#[test]
fn an_expired_lock_starts_a_backoff_but_a_closed_session_does_not() {
    let mut fixture = Fixture::new(WITH_BACKOFF);
    fixture.exactly("a", 2);
    fixture.exactly("b", 2);
    fixture.partition.release_member("b");
    fixture.advance_to(1_000);
    fixture.store();
    assert_eq!(fixture.waiting().in_backoff, 2);
    assert_eq!(fixture.exactly("c", 2), [(2, 4, 2)]);
}

#[test]
fn records_in_backoff_hold_their_locks_until_the_backoff_is_removed() {
    let mut fixture = Fixture::new(WITH_BACKOFF);
    fixture.exactly("a", 100);
    fixture.acknowledge("a", 0..100, RELEASE);
    assert_eq!(fixture.exactly("a", 1), []);
    assert!(fixture.waiting().is_full);
    fixture.partition.set_config(CONFIG, fixture.now);
    assert_eq!(fixture.exactly("a", 1), [(0, 1, 2)]);
}

#[test]
fn a_loaded_backoff_starts_with_the_leadership() {
    let released = [stored(0..1, DeliveryState::Available, 2)];
    for (now_ms, in_backoff) in [(4_999, 1), (5_000, 0)] {
        let mut fixture = Fixture::loaded(WITH_BACKOFF, Some(0), &released);
        fixture
            .partition
            .resume_backoff(Moment(1_000), Moment(now_ms));
        assert_eq!(fixture.waiting().in_backoff, in_backoff);
    }
}

#[test]
fn any_number_of_records_with_one_delay_waits_and_arrives_on_time() {
    const RECORDS: i64 = 800;
    let due_ms = |offset: i64| 60_000 + offset as u64 * 3_070;
    let mut fixture = Fixture::new(DeliveryConfig {
        record_locks_max: 300,
        ..SCHEDULED
    });
    assert_eq!(fixture.drain(RECORDS, due_ms), [0; 0]);
    let waiting = fixture.waiting();
    assert_eq!((waiting.scheduled, waiting.is_full), (RECORDS, false));
    assert_eq!(waiting.next_due, Some(Timestamp(60_000)));
    assert_eq!(waiting.first_ready, Offset(RECORDS));
    while let Some(wake) = fixture.partition.next_timeout() {
        fixture.advance_to(wake.0);
        for offset in fixture.drain(RECORDS, due_ms) {
            assert!((due_ms(offset)..due_ms(offset) + 100).contains(&wake.0));
        }
    }
    assert_eq!(fixture.partition.start_offset(), Offset(RECORDS));
}

#[test]
fn the_interleaved_records_of_several_producers_share_their_waits() {
    const RECORDS: i64 = 4_000;
    let due_ms = |offset: i64| 18_000 + offset as u64 * 5 - offset as u64 % 3 * 40;
    let mut fixture = Fixture::new(DeliveryConfig {
        record_locks_max: 100,
        ..SCHEDULED
    });
    fixture.drain(RECORDS, due_ms);
    assert_eq!(fixture.waiting().scheduled, RECORDS);
    while let Some(wake) = fixture.partition.next_timeout() {
        fixture.advance_to(wake.0);
        for offset in fixture.drain(RECORDS, due_ms) {
            assert!((due_ms(offset)..due_ms(offset) + 200).contains(&wake.0));
        }
        assert!(!fixture.waiting().is_full);
    }
    assert_eq!(fixture.partition.start_offset(), Offset(RECORDS));
}

#[test]
fn records_count_as_scheduled_until_they_are_due_although_nobody_fetches() {
    let mut fixture = Fixture::new(SCHEDULED);
    fixture.drain(10, |_| 45_000);
    for (now_ms, scheduled) in [(44_999, 10), (45_000, 0)] {
        fixture.advance_to(now_ms);
        assert_eq!(fixture.waiting().scheduled, scheduled);
    }
}

#[test]
fn records_with_unrelated_times_take_bounded_spans_and_are_all_delivered() {
    const RECORDS: i64 = 3_000;
    // They first share a wait, which then breaks into a span for each.
    let due_ms = |offset: i64| 3_600_000 + offset as u64 * 7_919 % 300 * 1_000;
    let mut fixture = Fixture::new(DeliveryConfig {
        record_locks_max: 100,
        ..SCHEDULED
    });
    let mut delivered = fixture.drain(RECORDS, due_ms).len();
    let mut was_full = false;
    while let Some(wake) = fixture.partition.next_timeout() {
        fixture.advance_to(wake.0);
        for offset in fixture.drain(RECORDS, due_ms) {
            assert!(due_ms(offset) <= wake.0);
            delivered += 1;
        }
        was_full |= fixture.waiting().is_full;
        assert!(fixture.partition.window.spans().len() < 400);
    }
    assert_eq!((delivered, was_full), (RECORDS as usize, true));
}

#[test]
fn transaction_markers_take_no_spans_between_scheduled_records() {
    let mut fixture = Fixture::new(SCHEDULED);
    let batches = (0..100).map(|offset| LogBatch {
        due: Some(Moment(500)),
        ..log_batch(offset..offset + 1, offset % 2 == 0)
    });
    let request = request("a", AcquireMode::RecordLimit, 10);
    fixture
        .partition
        .acquire(&request, Offset(0), batches, fixture.now);
    assert_eq!(fixture.partition.window.spans().len(), 1);
    assert_eq!(fixture.partition.skip(Offset(0)..Offset(100)), 100);
    assert_eq!(fixture.waiting().scheduled, 0);
}
