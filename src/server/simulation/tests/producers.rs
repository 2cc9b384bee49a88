//! The producer workloads of a trial.

use super::client::Client;
use super::health_rule::Wait;
use super::history::{Action, Outcome, Part};
use super::trial::{PARTITIONS, Trial};
use milena_net::connector::CallError;
use milena_wire::model::ProducerId;

/// Transient errors: the leader is starting, stopping or moving, the ISR is too small, the leader's
/// clock is wrong, or its disk has failed.
const TRANSIENT_ERRORS: [i16; 8] = [3, 5, 6, 7, 19, 20, 32, 56];

/// Errors that leave the outcome unknown: REQUEST_TIMED_OUT and KAFKA_STORAGE_ERROR.
const UNKNOWN_OUTCOME_ERRORS: [i16; 2] = [7, 56];

/// Produces to random partitions of `kept`. An idempotent producer retries each batch until it is
/// acknowledged; a plain producer sends it once and may not learn the outcome.
pub(super) async fn produce(trial: &Trial, name: &str, idempotent: bool) {
    let client = trial.client(name);
    let mut process = trial.new_process();
    let mut producer = None;
    let mut sequences = [0; PARTITIONS as usize];
    while trial.is_running() {
        trial.sleep_random(4000).await;
        if idempotent && producer.is_none() {
            producer = client.new_producer().await.ok();
            continue;
        }
        let partition = trial.simulation.below(PARTITIONS as u64) as usize;
        let values = trial.new_values(1 + trial.simulation.below(4));
        let producer = producer.map(|id| (id, sequences[partition]));
        let (outcome, base) = send(trial, &client, partition, &values, producer).await;
        let offsets = (0..).map(|at| base.map(|base| base + at));
        let parts = values
            .iter()
            .zip(offsets)
            .map(|(value, offset)| Part::Send {
                key: u32::try_from(partition).unwrap(),
                value: *value,
                offset,
            });
        trial.record(process, outcome, Action::Parts(parts.collect(), Vec::new()));
        if outcome == Outcome::Unknown {
            // The batch may still arrive after later ones, so continue as a new process.
            process = trial.new_process();
        }
        sequences[partition] += i32::try_from(values.len()).unwrap();
    }
}

async fn send(
    trial: &Trial,
    client: &Client,
    partition: usize,
    values: &[u64],
    producer: Option<(ProducerId, i32)>,
) -> (Outcome, Option<i64>) {
    let written: Vec<_> = values.iter().map(|value| (None, *value)).collect();
    let topic = trial.topics.kept;
    let partition = i32::try_from(partition).unwrap();
    let _wait = Wait::begin("a write");
    loop {
        let now = trial.now();
        let result = client
            .produce(topic, partition, &written, now, producer)
            .await;
        match result {
            Ok((0, base)) => return (Outcome::Ok, Some(base)),
            Ok((error, _)) if producer.is_some() => {
                // No other client uses this producer id, so only transient errors can occur.
                assert!(TRANSIENT_ERRORS.contains(&error), "error {error}");
            }
            Ok((error, _)) if UNKNOWN_OUTCOME_ERRORS.contains(&error) => {
                return (Outcome::Unknown, None);
            }
            Ok(_) => return (Outcome::Failed, None),
            Err(_) if producer.is_some() => {}
            Err(CallError::OutcomeUnknown(_)) => return (Outcome::Unknown, None),
            Err(_) => return (Outcome::Failed, None),
        }
        trial.sleep_random(1000).await;
    }
}

/// Writes new values for this producer's own keys to `latest`, and the same records to `passing`.
pub(super) async fn produce_keys(trial: &Trial, name: &str, number: u64) {
    let client = trial.client(name);
    while trial.is_running() {
        trial.sleep_random(8000).await;
        let key = trial.simulation.below(20) * 2 + number;
        let value = trial.new_values(1)[0];
        let partition = i32::try_from(key % PARTITIONS as u64).unwrap();
        let now = trial.now();
        let written = [(Some(key), value)];
        let latest = client.produce(trial.topics.latest, partition, &written, now, None);
        let outcome = match latest.await {
            Ok((0, _)) => Outcome::Ok,
            Ok((error, _)) if UNKNOWN_OUTCOME_ERRORS.contains(&error) => Outcome::Unknown,
            Err(CallError::OutcomeUnknown(_)) => Outcome::Unknown,
            _ => Outcome::Failed,
        };
        trial.keyed.borrow_mut().push((key, value, outcome));
        let now = trial.now();
        let passing = client.produce(trial.topics.passing, partition, &written, now, None);
        if let Ok((0, _)) = passing.await {
            trial.passed.borrow_mut().push((now, value));
        }
    }
}

/// Writes to `risky`, which may lose acknowledged records.
pub(super) async fn produce_at_risk(trial: &Trial) {
    let client = trial.client("daredevil");
    while trial.is_running() {
        trial.sleep_random(4000).await;
        let partition = trial.simulation.below(PARTITIONS as u64) as i32;
        let written = [(None, trial.new_values(1)[0])];
        let now = trial.now();
        let written = client.produce(trial.topics.risky, partition, &written, now, None);
        // Any outcome is acceptable.
        let _ = written.await;
    }
}
