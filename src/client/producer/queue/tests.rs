//! Tests of a partition's send queue: step by step, and against a simulated leader that loses
//! requests and responses.

use std::sync::Arc;

use super::*;
use crate::producer::batch::{Fields, OpenBatch};
use crate::producer::outcome::Outcome;
use milena_random::SplitMix64;
use milena_wire::model::{ErrorCode, Offset, Timestamp};
use milena_wire::record::{BatchBuilder, BatchHeader, verify_crc};

const PRODUCER: Identity = Identity {
    id: ProducerId(9),
    epoch: ProducerEpoch(0),
};
const TIMEOUT: Duration = Duration::from_secs(120);

fn policy() -> SendPolicy {
    SendPolicy {
        retries: u32::MAX,
        backoff: Duration::from_millis(100),
        backoff_max: Duration::from_secs(1),
        is_idempotent: true,
        is_transactional: false,
    }
}

/// A batch of two records.
fn batch(number: u64, now: Instant) -> Batch {
    let outcome = Outcome::new(Arc::from("t"), 0);
    let builder = (BatchBuilder::new(), 1_000);
    let mut open = OpenBatch::new(number, builder, 1_000, now + TIMEOUT, outcome);
    for _ in 0..2 {
        let record = Fields {
            timestamp: Timestamp(1),
            key: None,
            value: Some(&[number as u8]),
            headers: &[],
            batch_size: None,
        };
        open.append(&record, &mut None).expect("it is small");
    }
    open.close()
}

/// Returns a queue in the state that follows a first acknowledged batch.
fn queue(batches: u64, now: Instant) -> Queue {
    let mut queue = Queue::new(&policy());
    queue.identity = PRODUCER;
    queue.is_alone = false;
    (0..batches).for_each(|number| queue.push(batch(number, now)));
    queue
}

/// Returns the number, epoch and base sequence of the next batch.
fn next(queue: &mut Queue, now: Instant) -> Option<(u64, i16, i32)> {
    let sending = queue.next(now, PRODUCER)?;
    assert!(verify_crc(&sending.bytes));
    let header = BatchHeader::parse(&sending.bytes).expect("a batch");
    assert_eq!(header.producer_id, PRODUCER.id);
    Some((
        sending.number,
        header.producer_epoch.0,
        header.base_sequence,
    ))
}

fn written(offset: i64) -> AttemptResult {
    AttemptResult::Written(Written {
        base_offset: Offset(offset),
        log_append_time: Timestamp::NONE,
    })
}

fn refused(code: ErrorCode) -> AttemptResult {
    AttemptResult::Refused {
        code,
        message: None,
        knows_leader: false,
    }
}

fn lost() -> AttemptResult {
    AttemptResult::Unknown("the connection broke".to_owned())
}

#[test]
fn failed_batch_is_retried_alone_before_later_batches() {
    let now = Instant::now();
    let mut queue = queue(4, now);
    let sent: Vec<_> = (0..3).filter_map(|_| next(&mut queue, now)).collect();
    assert_eq!(sent, [(0, 0, 0), (1, 0, 2), (2, 0, 4)]);
    let no_leader = refused(ErrorCode::NotLeaderOrFollower);
    assert!(
        queue
            .handle_response(0, no_leader, now, &policy())
            .is_none()
    );
    assert_eq!(next(&mut queue, now), None, "others are in flight");
    for number in [1, 2] {
        let missing = refused(ErrorCode::OutOfOrderSequenceNumber);
        assert!(
            queue
                .handle_response(number, missing, now, &policy())
                .is_none()
        );
    }
    assert_eq!(next(&mut queue, now), None, "the backoff has not ended");
    let now = queue.paused_until().expect("a pause");
    assert_eq!(next(&mut queue, now), Some((0, 0, 0)));
    assert_eq!(next(&mut queue, now), None, "alone");
    let done = queue
        .handle_response(0, written(7), now, &policy())
        .expect("done");
    assert_eq!(done.number, 0);
    assert_eq!(next(&mut queue, now), Some((1, 0, 2)));
}

#[test]
fn only_one_batch_is_in_flight_until_the_first_is_stored() {
    let now = Instant::now();
    let mut queue = Queue::new(&policy());
    (0..4).for_each(|number| queue.push(batch(number, now)));
    assert_eq!(next(&mut queue, now), Some((0, 0, 0)));
    assert_eq!(next(&mut queue, now), None);
    let too_large = refused(ErrorCode::MessageTooLarge);
    queue
        .handle_response(0, too_large, now, &policy())
        .expect("done");
    assert_eq!(next(&mut queue, now), Some((1, 0, 2)));
    assert_eq!(next(&mut queue, now), None, "nothing is stored yet");
    queue
        .handle_response(1, written(0), now, &policy())
        .expect("done");
    assert_eq!(next(&mut queue, now), Some((2, 0, 4)));
    assert_eq!(next(&mut queue, now), Some((3, 0, 6)));
}

#[test]
fn permanent_sequence_gap_bumps_the_epoch() {
    let now = Instant::now();
    let mut queue = queue(3, now);
    for _ in 0..2 {
        next(&mut queue, now).expect("a batch");
    }
    let too_large = refused(ErrorCode::MessageTooLarge);
    let failed = queue
        .handle_response(0, too_large, now, &policy())
        .expect("done");
    let error = failed.result.expect_err("refused");
    assert_eq!(error.code(), Some(ErrorCode::MessageTooLarge));
    let missing = refused(ErrorCode::OutOfOrderSequenceNumber);
    assert!(queue.handle_response(1, missing, now, &policy()).is_none());
    assert_eq!(next(&mut queue, now), Some((1, 1, 0)));
    queue
        .handle_response(1, written(0), now, &policy())
        .expect("done");
    assert_eq!(next(&mut queue, now), Some((2, 1, 2)));
}

#[test]
fn rejection_after_an_unknown_outcome_is_undecided() {
    let now = Instant::now();
    let mut queue = queue(1, now);
    next(&mut queue, now).expect("a batch");
    assert!(queue.handle_response(0, lost(), now, &policy()).is_none());
    let now = queue.paused_until().expect("a pause");
    next(&mut queue, now).expect("again");
    let too_large = refused(ErrorCode::MessageTooLarge);
    let failed = queue
        .handle_response(0, too_large, now, &policy())
        .expect("done");
    let error = failed.result.expect_err("the outcome is unknown");
    assert!(matches!(error, ClientError::Undecided(_)), "{error}");
}

#[test]
fn expired_batch_reports_whether_it_may_have_been_stored() {
    let now = Instant::now();
    let mut queue = queue(3, now);
    next(&mut queue, now).expect("a batch");
    next(&mut queue, now).expect("a batch");
    assert!(queue.expire(0).is_none(), "the batch is in flight");
    assert!(queue.handle_response(0, lost(), now, &policy()).is_none());
    let not_sent = AttemptResult::NotSent("no route".to_owned());
    assert!(queue.handle_response(1, not_sent, now, &policy()).is_none());
    let mut end = |number| {
        let finished = queue.expire(number).expect("the batch has expired");
        finished.result.expect_err("the batch has expired")
    };
    assert!(matches!(end(0), ClientError::Undecided(_)));
    assert!(matches!(end(1), ClientError::Unreachable(_)));
    assert!(end(2).to_string().ends_with("delivery.timeout.ms expired"));
}

#[test]
fn new_producer_id_is_used_after_earlier_batches_complete() {
    let now = Instant::now();
    let mut queue = queue(2, now);
    next(&mut queue, now).expect("a batch");
    let other = Identity {
        id: ProducerId(10),
        ..PRODUCER
    };
    assert!(queue.next(now, other).is_none());
    queue
        .handle_response(0, written(0), now, &policy())
        .expect("done");
    let sending = queue.next(now, other).expect("a batch");
    let header = BatchHeader::parse(&sending.bytes).expect("a batch");
    assert_eq!((header.producer_id, header.base_sequence), (other.id, 0));
}

/// A model of a leader's producer state: the epoch, the next sequence and the last batches. The
/// first batch may have any sequence.
#[derive(Default)]
struct Leader {
    log: Vec<u8>,
    epoch: i16,
    next: i32,
    remembered: Vec<(i32, i64)>,
}

impl Leader {
    fn take(&mut self, sending: &Sending) -> AttemptResult {
        let header = BatchHeader::parse(&sending.bytes).expect("a batch");
        let epoch = header.producer_epoch.0;
        let sequence = header.base_sequence;
        if epoch < self.epoch {
            return refused(ErrorCode::InvalidProducerEpoch);
        }
        if epoch == self.epoch {
            let same = self.remembered.iter().find(|(known, _)| *known == sequence);
            if let Some((_, offset)) = same {
                return written(*offset);
            }
        }
        let expected = if epoch > self.epoch { 0 } else { self.next };
        if sequence != expected && !self.log.is_empty() {
            return refused(ErrorCode::OutOfOrderSequenceNumber);
        }
        if epoch > self.epoch {
            self.remembered.clear();
        }
        let offset = self.log.len() as i64;
        self.log.push(sending.number as u8);
        self.epoch = epoch;
        self.next = next_sequence(sequence, header.records_count);
        self.remembered.push((sequence, offset));
        if self.remembered.len() > RETAINED_BATCHES {
            self.remembered.remove(0);
        }
        written(offset)
    }
}

/// Under lost, rejected and expired requests, acknowledged batches are stored once and in order,
/// and batches reported as failed are not stored.
#[test]
fn faults_cause_no_duplicates_or_reordering() {
    for seed in 1..=3_000u64 {
        let mut random = SplitMix64::new(seed);
        let mut below = |limit| random.below(limit);
        let mut now = Instant::now();
        let mut queue = queue(12, now);
        let mut leader = Leader::default();
        queue.is_alone = true;
        let mut wire = VecDeque::new();
        let mut completed = Vec::new();
        let mut late: Vec<Sending> = Vec::new();
        while completed.len() < 12 {
            now += Duration::from_millis(below(60));
            while let Some(sending) = queue.next(now, PRODUCER) {
                wire.push_back(sending);
                if below(2) == 0 {
                    break;
                }
            }
            // A request that timed out reaches the leader late.
            if below(8) == 0 && !late.is_empty() {
                leader.take(&late.remove(0));
            }
            if let Some(sending) = wire.pop_front() {
                let attempt = match below(8) {
                    0 => refused(ErrorCode::NotLeaderOrFollower),
                    1 => lost(),
                    2 => {
                        leader.take(&sending);
                        lost()
                    }
                    3 if wire.is_empty() => {
                        late.push(sending.clone());
                        lost()
                    }
                    4 if below(3) == 0 => refused(ErrorCode::InvalidRecord),
                    _ => leader.take(&sending),
                };
                completed.extend(queue.handle_response(sending.number, attempt, now, &policy()));
            } else if below(10) == 0 {
                let number = below(12);
                completed.extend(queue.expire(number));
            }
        }
        let mut sorted = leader.log.clone();
        sorted.sort_unstable();
        sorted.dedup();
        assert_eq!(leader.log, sorted, "seed {seed}");
        for finished in completed {
            let index = leader
                .log
                .iter()
                .position(|it| *it == finished.number as u8);
            match finished.result {
                Ok(written) => assert_eq!(index, Some(written.base_offset.0 as usize)),
                Err(ClientError::Undecided(_)) => {}
                Err(error) => assert_eq!(index, None, "seed {seed}: {error}"),
            }
        }
    }
}
