//! Batches on their way to brokers, a step at a time: records really come in, brokers are the test.

use super::*;
use crate::producer::accumulator::Accumulator;
use crate::producer::batch::Fields;
use crate::producer::delivery::Written;
use crate::producer::partitioner::Partitioning;
use crate::producer::settings::ProducerSettings;
use crate::settings::Settings;
use milena_wire::model::{Offset, ProducerEpoch, ProducerId, Timestamp};

const PRODUCER: Identity = Identity {
    id: ProducerId(9),
    epoch: ProducerEpoch(0),
};
/// Three of the records below fill a batch.
const BATCH_SIZE: (&str, &str) = ("batch.size", "400");

struct Driven {
    accumulator: Accumulator,
    sender: Sender,
    now: Instant,
}

impl Driven {
    /// A producer to topic `t`, of which partition 0 is led by broker 0, 1 by 1 and so on.
    fn new(partitions: usize) -> Driven {
        let settings = [("bootstrap.servers", "a:1"), BATCH_SIZE];
        let settings = Settings::new(&settings);
        let common = settings.common().unwrap();
        let own = ProducerSettings::new(&settings, &common).unwrap();
        let rules = Rules {
            retries: own.retries,
            backoff: common.retry_backoff,
            backoff_max: common.retry_backoff_max,
            is_idempotent: true,
            // So that the first batch is not alone.
            is_transactional: true,
        };
        let limits = Limits {
            in_flight_max: 2,
            request_bytes_max: own.max_request_size,
            request_timeout: common.request_timeout,
        };
        let mut driven = Driven {
            accumulator: Accumulator::new(own, Partitioning::ByKey, 7),
            sender: Sender::new(rules, limits),
            now: Instant::now(),
        };
        // The first record makes the topic known, and waits for its partitions.
        driven.send(0);
        let topics = driven.accumulator.topics();
        let leaders = vec![true; partitions];
        driven.accumulator.learn(&topics["t"], &leaders);
        let now = driven.now;
        driven
            .accumulator
            .place_parked(&topics["t"], now, None, None);
        driven.sender.set_identity(PRODUCER);
        driven
    }

    fn send(&mut self, partition: i32) {
        let record = Fields {
            timestamp: Timestamp(1),
            key: None,
            value: Some(&[0; 90]),
            headers: &[],
        };
        let to = ("t", Some(partition));
        drop(self.accumulator.send(to, &record, None));
    }

    /// What is sent now: the broker of each request, and its partitions.
    fn next(&mut self) -> Vec<Outgoing> {
        for news in self.accumulator.take_news() {
            self.sender.note(news);
        }
        let leader = |partition: &Partition| Some(BrokerId(partition.index));
        self.sender.next(self.now, &leader).requests
    }

    fn linger(&mut self) {
        self.now += Duration::from_secs(1);
    }

    fn answer(&mut self, request: Outgoing) {
        let written = Answer::Written(Written {
            base_offset: Offset(0),
            log_append_time: Timestamp::NONE,
        });
        let answers = request.batches.into_iter();
        let answers = answers.map(|(key, _)| (key, written.clone())).collect();
        self.sender.answered(request.broker, answers, self.now);
    }
}

fn sizes(requests: &[Outgoing]) -> Vec<usize> {
    let batches = requests.iter().flat_map(|request| &request.batches);
    batches.map(|(_, bytes)| bytes.len()).collect()
}

#[test]
fn a_batch_is_sent_when_it_is_full_or_has_lingered() {
    let mut driven = Driven::new(1);
    assert!(driven.next().is_empty(), "more may come");
    driven.linger();
    assert_eq!(driven.next().len(), 1);
    (0..4).for_each(|_| driven.send(0));
    let full = driven.next();
    assert_eq!(full.len(), 1, "and the fourth record is in the next");
    driven.answer(full.into_iter().next().unwrap());
}

#[test]
fn a_batch_goes_on_growing_while_its_broker_has_enough_to_do() {
    let mut driven = Driven::new(1);
    let mut busy = Vec::new();
    for _ in 0..2 {
        driven.linger();
        busy.extend(driven.next());
        driven.send(0);
    }
    assert_eq!(busy.len(), 2);
    driven.linger();
    assert!(driven.next().is_empty(), "two are in flight");
    driven.send(0);
    driven.answer(busy.remove(0));
    let grown = driven.next();
    assert!(sizes(&grown) > sizes(&busy), "it has two records");
}

#[test]
fn brokers_wait_neither_for_each_other_nor_for_a_partition_without_a_leader() {
    let mut driven = Driven::new(3);
    (1..3).for_each(|partition| driven.send(partition));
    driven.linger();
    for news in driven.accumulator.take_news() {
        driven.sender.note(news);
    }
    let leader = |partition: &Partition| match partition.index {
        1 => None,
        index => Some(BrokerId(index)),
    };
    let next = driven.sender.next(driven.now, &leader);
    let brokers: Vec<_> = next
        .requests
        .iter()
        .map(|request| request.broker.0)
        .collect();
    assert_eq!(brokers, [0, 2]);
    assert_eq!(next.leaderless.len(), 1);
    assert_eq!(driven.next().len(), 1, "once it has one");
}

#[test]
fn one_request_has_a_batch_of_each_partition_that_a_broker_leads() {
    let mut driven = Driven::new(3);
    (0..3).for_each(|partition| (0..4).for_each(|_| driven.send(partition)));
    driven.linger();
    for news in driven.accumulator.take_news() {
        driven.sender.note(news);
    }
    let next = driven.sender.next(driven.now, &|_| Some(BrokerId(7)));
    let batches = next.requests.iter().map(|request| request.batches.len());
    assert_eq!(batches.collect::<Vec<_>>(), [3, 3]);
}

#[test]
fn after_a_lasting_refusal_a_producer_id_is_asked_for_only_when_there_are_batches() {
    let mut driven = Driven::new(1);
    driven.sender.identity = None;
    driven.linger();
    let needs_identity = |driven: &mut Driven| {
        for news in driven.accumulator.take_news() {
            driven.sender.note(news);
        }
        let next = driven.sender.next(driven.now, &|_| Some(BrokerId(0)));
        next.needs_identity
    };
    assert!(needs_identity(&mut driven));
    driven.sender.abandon(&ClientError::Closed);
    assert!(!needs_identity(&mut driven));
    driven.send(0);
    driven.linger();
    assert!(needs_identity(&mut driven));
}

#[test]
fn everything_is_told_once_and_nothing_is_left() {
    let mut driven = Driven::new(2);
    (0..9).for_each(|number| driven.send(number % 2));
    driven.linger();
    let mut told = 0;
    loop {
        let requests = driven.next();
        if requests.is_empty() {
            break;
        }
        requests
            .into_iter()
            .for_each(|request| driven.answer(request));
        told += driven.sender.take_finished().len();
    }
    assert_eq!(driven.sender.first_unfinished(), None);
    assert_eq!(told, 4);
    assert_eq!(driven.sender.next_deadline(driven.now), None);
}
