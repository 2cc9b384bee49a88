//! Step-by-step tests of the sender with a real accumulator. The tests play the brokers.

use super::*;
use crate::producer::accumulator::Accumulator;
use crate::producer::batch::Fields;
use crate::producer::outcome::Written;
use crate::producer::partitioner::{KeyHash, Partitioning};
use crate::producer::settings::ProducerSettings;
use crate::settings::Settings;
use milena_wire::model::{Offset, ProducerEpoch, ProducerId, Timestamp};

const PRODUCER: Identity = Identity {
    id: ProducerId(9),
    epoch: ProducerEpoch(0),
};
/// Three test records fill a batch.
const BATCH_SIZE: (&str, &str) = ("batch.size", "400");

struct Fixture {
    accumulator: Accumulator,
    sender: Sender,
    now: Instant,
}

impl Fixture {
    /// Creates a producer for topic `t`, whose partition N is led by broker N.
    fn new(partitions: usize) -> Fixture {
        let settings = [("bootstrap.servers", "a:1"), BATCH_SIZE];
        let settings = Settings::new(&settings);
        let common = settings.common().unwrap();
        let own = ProducerSettings::new(&settings, &common).unwrap();
        let policy = SendPolicy {
            retries: own.retries,
            backoff: common.retry_backoff,
            backoff_max: common.retry_backoff_max,
            is_idempotent: true,
            // Lets several batches be in flight from the start.
            is_transactional: true,
        };
        let limits = Limits {
            in_flight_max: 2,
            request_bytes_max: own.max_request_size,
            request_timeout: common.request_timeout,
        };
        let mut fixture = Fixture {
            accumulator: Accumulator::new(own, Partitioning::ByKey(KeyHash::Murmur2), 7),
            sender: Sender::new(policy, limits),
            now: Instant::now(),
        };
        // The first record registers the topic and is parked until its metadata arrives.
        fixture.send(0);
        let topics = fixture.accumulator.topics();
        let leaders = vec![true; partitions];
        fixture.accumulator.update_metadata(&topics["t"], &leaders);
        let now = fixture.now;
        fixture
            .accumulator
            .place_parked(&topics["t"], now, None, None);
        fixture.sender.set_identity(PRODUCER);
        fixture
    }

    fn send(&mut self, partition: i32) {
        let record = Fields {
            timestamp: Timestamp(1),
            key: None,
            value: Some(&[0; 90]),
            headers: &[],
            batch_size: None,
        };
        let to = ("t", Some(partition));
        drop(self.accumulator.send(to, &record, None));
    }

    /// Returns the requests that are due.
    fn next(&mut self) -> Vec<Outgoing> {
        for event in self.accumulator.take_events() {
            self.sender.handle_event(event);
        }
        let leader = |partition: &Partition| Some(BrokerId(partition.index));
        self.sender.next(self.now, &leader).requests
    }

    fn linger(&mut self) {
        self.now += Duration::from_secs(1);
    }

    fn acknowledge(&mut self, request: Outgoing) {
        let written = AttemptResult::Written(Written {
            base_offset: Offset(0),
            log_append_time: Timestamp::NONE,
        });
        let responses = request
            .batches
            .into_iter()
            .map(|(key, _)| (key, written.clone()))
            .collect();
        self.sender
            .handle_response(request.broker, responses, self.now);
    }
}

fn sizes(requests: &[Outgoing]) -> Vec<usize> {
    requests
        .iter()
        .flat_map(|request| &request.batches)
        .map(|(_, bytes)| bytes.len())
        .collect()
}

#[test]
fn batch_is_sent_when_full_or_after_linger() {
    let mut fixture = Fixture::new(1);
    assert!(fixture.next().is_empty(), "the batch is lingering");
    fixture.linger();
    assert_eq!(fixture.next().len(), 1);
    (0..4).for_each(|_| fixture.send(0));
    let full = fixture.next();
    assert_eq!(full.len(), 1, "the fourth record is in the next batch");
    fixture.acknowledge(full.into_iter().next().unwrap());
}

#[test]
fn batch_keeps_growing_while_the_broker_is_at_its_in_flight_limit() {
    let mut fixture = Fixture::new(1);
    let mut busy = Vec::new();
    for _ in 0..2 {
        fixture.linger();
        busy.extend(fixture.next());
        fixture.send(0);
    }
    assert_eq!(busy.len(), 2);
    fixture.linger();
    assert!(fixture.next().is_empty(), "two are in flight");
    fixture.send(0);
    fixture.acknowledge(busy.remove(0));
    let grown = fixture.next();
    assert!(sizes(&grown) > sizes(&busy), "it has two records");
}

#[test]
fn leaderless_partition_does_not_block_other_brokers() {
    let mut fixture = Fixture::new(3);
    (1..3).for_each(|partition| fixture.send(partition));
    fixture.linger();
    for event in fixture.accumulator.take_events() {
        fixture.sender.handle_event(event);
    }
    let leader = |partition: &Partition| match partition.index {
        1 => None,
        index => Some(BrokerId(index)),
    };
    let next = fixture.sender.next(fixture.now, &leader);
    let brokers: Vec<_> = next
        .requests
        .iter()
        .map(|request| request.broker.0)
        .collect();
    assert_eq!(brokers, [0, 2]);
    assert_eq!(next.leaderless.len(), 1);
    assert_eq!(fixture.next().len(), 1, "the partition has a leader now");
}

#[test]
fn request_has_one_batch_for_each_partition_of_the_broker() {
    let mut fixture = Fixture::new(3);
    (0..3).for_each(|partition| (0..4).for_each(|_| fixture.send(partition)));
    fixture.linger();
    for event in fixture.accumulator.take_events() {
        fixture.sender.handle_event(event);
    }
    let next = fixture.sender.next(fixture.now, &|_| Some(BrokerId(7)));
    let batches = next.requests.iter().map(|request| request.batches.len());
    assert_eq!(batches.collect::<Vec<_>>(), [3, 3]);
}

#[test]
fn producer_id_is_requested_after_a_fatal_error_only_for_new_batches() {
    let mut fixture = Fixture::new(1);
    fixture.sender.identity = None;
    fixture.linger();
    let needs_identity = |fixture: &mut Fixture| {
        for event in fixture.accumulator.take_events() {
            fixture.sender.handle_event(event);
        }
        let next = fixture.sender.next(fixture.now, &|_| Some(BrokerId(0)));
        next.needs_identity
    };
    assert!(needs_identity(&mut fixture));
    fixture.sender.abandon(&ClientError::Closed);
    assert!(!needs_identity(&mut fixture));
    fixture.send(0);
    fixture.linger();
    assert!(needs_identity(&mut fixture));
}

#[test]
fn every_batch_completes_exactly_once() {
    let mut fixture = Fixture::new(2);
    (0..9).for_each(|number| fixture.send(number % 2));
    fixture.linger();
    let mut completed = 0;
    loop {
        let requests = fixture.next();
        if requests.is_empty() {
            break;
        }
        requests
            .into_iter()
            .for_each(|request| fixture.acknowledge(request));
        completed += fixture.sender.take_finished().len();
    }
    assert_eq!(fixture.sender.first_unfinished(), None);
    assert_eq!(completed, 4);
    assert_eq!(fixture.sender.next_deadline(fixture.now), None);
}
