//! The DeleteRecords workload of a trial (KIP-107).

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

/// Transient errors, after which any part of the records may have been deleted: OFFSET_OUT_OF_RANGE
/// while a new leader's high watermark lags, a missing or changed leader, a timeout, a disk
/// failure.
const TRANSIENT_ERRORS: [i16; 7] = [1, 3, 5, 6, 7, 9, 56];

/// The expected state of one partition.
#[derive(Debug, Clone, Default)]
struct ExpectedPartition {
    /// The offset and value of each acknowledged write.
    written: Vec<(i64, u64)>,
    /// Records below this offset must never be readable again.
    deleted: i64,
    /// Records below this offset may have been deleted.
    requested: i64,
}

/// The expected state of each partition of the topic `trimmed`.
#[derive(Debug, Default)]
pub(super) struct ExpectedTrimmed(RefCell<[ExpectedPartition; PARTITIONS as usize]>);

/// Writes to `trimmed` and deletes its oldest records.
pub(super) async fn trim(trial: &Trial) {
    let client = trial.client("trimmer");
    while trial.is_running() {
        trial.sleep_random(6000).await;
        let at = trial.simulation.below(PARTITIONS as u64) as usize;
        assert_deleted_records_stay_deleted(trial, &client, at).await;
        if trial.simulation.below(4) == 0 {
            delete(trial, &client, at).await;
            continue;
        }
        let value = trial.new_values(1)[0];
        let now = trial.now();
        // Two records per batch, so that the log start offset can fall inside a batch.
        let written = [(None, value), (None, value)];
        let response = client.produce(trial.topics.trimmed, at as i32, &written, now, None);
        if let Ok((0, offset)) = response.await {
            let written = &mut trial.trimmed.0.borrow_mut()[at].written;
            let last = written.last().map_or(-1, |(offset, _)| *offset);
            assert!(
                offset > last,
                "partition {at} appended at offset {offset}, after {last}"
            );
            written.push((offset, value));
        }
    }
}

async fn delete(trial: &Trial, client: &Client, at: usize) {
    let known = trial.trimmed.0.borrow()[at].clone();
    let newest = known.written.last().map_or(0, |(offset, _)| offset + 2);
    let left = u64::try_from(newest - known.deleted).unwrap_or(0);
    let before = known.deleted + trial.simulation.below(left + 1) as i64;
    trial.trimmed.0.borrow_mut()[at].requested = known.requested.max(before);
    let was_healthy = trial.cluster.is_healthy();
    let Ok((error, start)) = delete_before(client, ("trimmed", at as i32), before).await else {
        return;
    };
    if error != 0 {
        return assert!(TRANSIENT_ERRORS.contains(&error), "error {error}");
    }
    assert!(start >= before, "{start} is below {before}");
    // As in Kafka, the leader does not wait for an offline replica, which may later become leader
    // without the new log start offset.
    if was_healthy && trial.cluster.is_healthy() {
        trial.trimmed.0.borrow_mut()[at].deleted = before;
    }
}

/// Checks that the current leader does not serve deleted records.
async fn assert_deleted_records_stay_deleted(trial: &Trial, client: &Client, at: usize) {
    let before = trial.trimmed.0.borrow()[at].deleted;
    if before > 0 {
        let topic = trial.topics.trimmed;
        let fetched = client.fetch(topic, at as i32, before - 1, Duration::ZERO);
        let error = fetched.await.map_or(-1, |fetched| fetched.error_code);
        assert_ne!(
            error, 0,
            "partition {at} serves records below offset {before}"
        );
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
    let request = message!(DeleteRecordsRequest {
        topics: vec![topic],
        timeout_ms: 10_000,
    });
    let response = client.send_to_leader((name, partition), request).await?;
    let response = &response.topics[0].partitions[0];
    client.invalidate_leader_on_error((name, partition), response.error_code);
    Ok((response.error_code, response.low_watermark))
}

impl ExpectedTrimmed {
    /// Checks at the end of a trial that only the requested records were deleted.
    pub(super) async fn verify(&self, trial: &Trial) {
        let client = trial.client("judge");
        for at in 0..PARTITIONS as usize {
            let known = self.0.borrow()[at].clone();
            let mut found = Vec::new();
            let mut next = known.deleted;
            loop {
                let topic = trial.topics.trimmed;
                let fetched = client.fetch_with_retries(topic, at as i32, next).await;
                if fetched.error_code == 1 {
                    assert!(
                        next < known.requested,
                        "partition {at} starts after offset {next}"
                    );
                    next += 1;
                    continue;
                }
                let (records, next_offset) = read(fetched.records.as_ref(), next);
                found.extend(
                    records
                        .into_iter()
                        .map(|(offset, (_, value))| (offset, value)),
                );
                if next_offset == next {
                    break;
                }
                next = next_offset;
            }
            let lost = known
                .written
                .iter()
                .filter(|(offset, _)| *offset >= known.requested)
                .find(|written| !found.contains(written));
            assert_eq!(lost, None, "partition {at} lost an acknowledged record");
        }
    }
}
