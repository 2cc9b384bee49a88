//! A topic of a trial of which somebody deletes the oldest records (KIP-107).

use std::cell::RefCell;
use std::time::Duration;

use super::client::{Client, read};
use super::trial::{PARTITIONS, Trial};
use milena_net::connector::CallError;
use milena_wire::message;
use milena_wire::protocol::messages::DeleteRecordsRequest;
use milena_wire::protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};

/// Errors after which nothing, or nobody knows what, was deleted: out of range, as long as a new leader does not
/// know what is committed; no leader, another one, too slow, a disk that failed.
const PASSING: [i16; 7] = [1, 3, 5, 6, 7, 9, 56];

/// One partition.
#[derive(Debug, Clone, Default)]
struct Known {
    /// Offset and value of what was acknowledged.
    written: Vec<(i64, u64)>,
    /// Everything before this is gone for good.
    deleted: i64,
    /// Before this it may be.
    asked: i64,
}

/// What is known of the topic.
#[derive(Debug, Default)]
pub(super) struct Trimmed(RefCell<[Known; PARTITIONS as usize]>);

/// Writes to `trimmed`, and deletes what is old there.
pub(super) async fn trim(trial: &Trial) {
    let client = trial.client("trimmer");
    while trial.goes_on() {
        trial.breathe(6000).await;
        let at = trial.simulation.below(PARTITIONS as u64) as usize;
        look_before_the_start(trial, &client, at).await;
        if trial.simulation.below(4) == 0 {
            delete(trial, &client, at).await;
            continue;
        }
        let (value, now) = (trial.new_values(1)[0], trial.now());
        // So that a log may begin inside of a batch.
        let written = [(None, value), (None, value)];
        let told = client.produce(trial.topics.trimmed, at as i32, &written, now, None);
        if let Ok((0, offset)) = told.await {
            let written = &mut trial.trimmed.0.borrow_mut()[at].written;
            let last = written.last().map_or(-1, |(offset, _)| *offset);
            assert!(offset > last, "{at} goes on at {offset}, after {last}");
            written.push((offset, value));
        }
    }
}

async fn delete(trial: &Trial, client: &Client, at: usize) {
    let known = trial.trimmed.0.borrow()[at].clone();
    let newest = known.written.last().map_or(0, |(offset, _)| offset + 2);
    let left = u64::try_from(newest - known.deleted).unwrap_or(0);
    let before = known.deleted + trial.simulation.below(left + 1) as i64;
    trial.trimmed.0.borrow_mut()[at].asked = known.asked.max(before);
    let were_all_there = trial.cluster.is_healthy();
    let Ok((error, start)) = delete_before(client, ("trimmed", at as i32), before).await else {
        return;
    };
    if error != 0 {
        return assert!(PASSING.contains(&error), "error {error}");
    }
    assert!(start >= before, "{start} is below {before}");
    // As in Kafka nobody waits for a replica that is away, which may lead before it has heard of it.
    if were_all_there && trial.cluster.is_healthy() {
        trial.trimmed.0.borrow_mut()[at].deleted = before;
    }
}

/// Whoever leads now, what was deleted does not come back.
async fn look_before_the_start(trial: &Trial, client: &Client, at: usize) {
    let before = trial.trimmed.0.borrow()[at].deleted;
    if before > 0 {
        let topic = trial.topics.trimmed;
        let fetched = client.fetch(topic, at as i32, before - 1, Duration::ZERO);
        let error = fetched.await.map_or(-1, |fetched| fetched.error_code);
        assert_ne!(error, 0, "{at} still has what is before {before}");
    }
}

pub(super) async fn delete_before(
    client: &Client,
    (name, partition): (&'static str, i32),
    offset: i64,
) -> Result<(i16, i64), CallError> {
    let deleted = message!(DeleteRecordsPartition {
        partition_index: partition,
        offset: offset,
    });
    let topic = message!(DeleteRecordsTopic {
        name: name.into(),
        partitions: vec![deleted],
    });
    let ask = message!(DeleteRecordsRequest {
        topics: vec![topic],
        timeout_ms: 10_000,
    });
    let told = client.send_to_leader((name, partition), ask).await?;
    let told = &told.topics[0].partitions[0];
    client.heed_leader((name, partition), told.error_code);
    Ok((told.error_code, told.low_watermark))
}

impl Trimmed {
    /// At the end of a trial: what nobody asked to delete is there.
    pub(super) async fn judge(&self, trial: &Trial) {
        let client = trial.client("judge");
        for at in 0..PARTITIONS as usize {
            let known = self.0.borrow()[at].clone();
            let (mut found, mut next) = (Vec::new(), known.deleted);
            loop {
                let topic = trial.topics.trimmed;
                let fetched = client.fetch_in_the_end(topic, at as i32, next).await;
                if fetched.error_code == 1 {
                    assert!(next < known.asked, "{at} begins behind {next}");
                    next += 1;
                    continue;
                }
                let (records, behind) = read(fetched.records.as_ref(), next);
                found.extend(
                    records
                        .into_iter()
                        .map(|(offset, (_, value))| (offset, value)),
                );
                if behind == next {
                    break;
                }
                next = behind;
            }
            let mut kept = known
                .written
                .iter()
                .filter(|(offset, _)| *offset >= known.asked);
            let lost = kept.find(|written| !found.contains(written));
            assert_eq!(lost, None, "{at} lacks it");
        }
    }
}
