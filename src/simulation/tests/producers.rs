//! Producers of a trial.

use super::client::Client;
use super::history::{Deed, Outcome, Part};
use super::trial::{PARTITIONS, Trial};
use milena_net::connector::CallError;
use milena_wire::model::ProducerId;

/// Errors that pass: the broker starts, stops or is looked for, too few are in sync, its clock is wrong.
const PASSING: [i16; 8] = [3, 5, 6, 7, 19, 20, 32, 56];

/// Errors after which nobody knows: the time was over, the disk failed.
const UNKNOWN: [i16; 2] = [7, 56];

/// Sends to all partitions of `kept` in turn. An idempotent producer sends a batch again until it is
/// answered, another one does not know what became of it.
pub(super) async fn produce(trial: &Trial, name: &str, idempotent: bool) {
    let (client, mut process) = (trial.client(name), trial.new_process());
    let mut producer = None;
    let mut sequences = [0; PARTITIONS as usize];
    while trial.goes_on() {
        trial.breathe(4000).await;
        if idempotent && producer.is_none() {
            producer = client.new_producer().await.ok();
            continue;
        }
        let partition = trial.simulation.below(PARTITIONS as u64) as usize;
        let values = trial.new_values(1 + trial.simulation.below(4));
        let producer = producer.map(|id| (id, sequences[partition]));
        let (outcome, base) = send(trial, &client, partition, &values, producer).await;
        let offsets = (0..).map(|at| base.map(|base| base + at));
        let parts = values.iter().zip(offsets);
        let parts = parts.map(|(value, offset)| Part::Send {
            key: u32::try_from(partition).unwrap(),
            value: *value,
            offset,
        });
        trial.note(process, outcome, Deed::Parts(parts.collect(), Vec::new()));
        if outcome == Outcome::Unknown {
            // It may still arrive, behind what is sent next.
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
    let (topic, partition) = (trial.topics.kept, i32::try_from(partition).unwrap());
    loop {
        let now = trial.now();
        let answer = client
            .produce(topic, partition, &written, now, producer)
            .await;
        match answer {
            Ok((0, base)) => return (Outcome::Ok, Some(base)),
            Ok((error, _)) if producer.is_some() => {
                // Only what passes may come: nobody else writes as this producer.
                assert!(PASSING.contains(&error), "error {error}");
            }
            Ok((error, _)) if UNKNOWN.contains(&error) => return (Outcome::Unknown, None),
            Ok(_) => return (Outcome::Failed, None),
            Err(_) if producer.is_some() => {}
            Err(CallError::OutcomeUnknown(_)) => return (Outcome::Unknown, None),
            Err(_) => return (Outcome::Failed, None),
        }
        trial.breathe(1000).await;
    }
}

/// Writes new values of a few keys of its own to `latest`, and as much to `passing`.
pub(super) async fn produce_keys(trial: &Trial, name: &str, number: u64) {
    let client = trial.client(name);
    while trial.goes_on() {
        trial.breathe(8000).await;
        let (key, value) = (
            trial.simulation.below(20) * 2 + number,
            trial.new_values(1)[0],
        );
        let partition = i32::try_from(key % PARTITIONS as u64).unwrap();
        let now = trial.now();
        let written = [(Some(key), value)];
        let latest = client.produce(trial.topics.latest, partition, &written, now, None);
        let outcome = match latest.await {
            Ok((0, _)) => Outcome::Ok,
            Ok((error, _)) if UNKNOWN.contains(&error) => Outcome::Unknown,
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

/// Writes to `risky`, where what was acknowledged may be lost.
pub(super) async fn produce_at_risk(trial: &Trial) {
    let client = trial.client("daredevil");
    while trial.goes_on() {
        trial.breathe(4000).await;
        let partition = trial.simulation.below(PARTITIONS as u64) as i32;
        let written = [(None, trial.new_values(1)[0])];
        let now = trial.now();
        let written = client.produce(trial.topics.risky, partition, &written, now, None);
        // Whatever becomes of it.
        let _ = written.await;
    }
}
