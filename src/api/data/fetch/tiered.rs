//! Completes a fetch in which some partitions are read below their local start offset.
//!
//! Cached chunks are served at once. Otherwise the fetch waits for its downloads for up to
//! `remote.fetch.max.wait.ms`, but local records end the wait as usual. A failed download does not
//! end it, so a consumer cannot retry in a busy loop while the store is down.

use std::future::pending;

use super::limits::is_due;
use super::reader::{FetchReader, PartitionRead};
use crate::errors::tier_code;
use crate::fetch_session::FetchContext;
use milena_actors::partition::delayed_fetch::DelayedFetch;
use milena_tier::TierError;
use milena_tier::reader::{TierReader, TieredRead, TieredRecords};
use milena_wire::model::{ErrorCode, LeaderEpoch};

/// The most that one download adds to a response: the usual size of a chunk.
const DOWNLOAD_BYTES_EXPECTED: usize = 4 << 20;

/// The result of a partition's read from the tier, once it has one.
type Outcome = Option<Result<TieredRecords, TierError>>;

/// Adds the records from the tier to `found`, the results of a first read of all partitions.
pub(super) async fn complete(
    reader: &FetchReader<'_>,
    session: &mut FetchContext,
    mut found: Vec<PartitionRead>,
    bytes_min: usize,
) -> Vec<PartitionRead> {
    let data = &reader.gateway.data;
    let Some(tier) = data.router.tier_reader() else {
        for found in found.iter_mut().filter(|found| found.tiered.is_some()) {
            *found = PartitionRead::failed(ErrorCode::KafkaStorageError);
        }
        return found;
    };
    let started = data.clock.now();
    let mut outcomes: Vec<Outcome> = vec![None; found.len()];
    let mut targets = None;
    // The first read left no waiter with the partitions.
    let mut waiter: Option<DelayedFetch> = None;
    let mut is_expired = false;
    loop {
        let downloads = read_cached(tier, &found, &mut outcomes, reader.bytes_max);
        let has_gap = apply(&mut found, &mut outcomes, session);
        if is_expired || !has_gap && is_due(&found, bytes_min.max(1)) {
            report_failures(&mut found, &outcomes);
            return found;
        }
        drop(found);
        if let (Some(waiter), false) = (&waiter, has_gap) {
            let deadline = started + tier.limits().fetch_wait;
            tokio::select! {
                biased;
                () = data.alarm.at(deadline) => is_expired = true,
                () = waiter.woken() => {}
                () = await_downloads(tier, &downloads, &mut outcomes) => {}
            }
        }
        let targets = targets.get_or_insert_with(|| reader.targets(session));
        let waiter = waiter.insert(DelayedFetch::new(bytes_min.max(1)));
        found = reader.read(session, targets, Some(waiter)).await;
    }
}

/// Reads the cold partitions from the cache, and returns those that are being downloaded. Nothing
/// is downloaded for partitions that the response has no room for (KAFKA-19795).
fn read_cached(
    tier: &TierReader,
    found: &[PartitionRead],
    outcomes: &mut [Outcome],
    bytes_max: usize,
) -> Vec<(usize, TieredRead)> {
    let mut downloads = Vec::new();
    let mut room = bytes_max.max(1);
    for (at, (found, outcome)) in found.iter().zip(outcomes).enumerate() {
        let Some(read) = &found.tiered else {
            *outcome = None;
            continue;
        };
        if room == 0 {
            continue;
        }
        if outcome.is_none() {
            *outcome = tier.try_read(read);
        }
        let bytes = match outcome {
            Some(Ok(TieredRecords::Batches { plan, .. })) => plan.length(),
            Some(_) => 0,
            None => {
                downloads.push((at, TieredRead::clone(read)));
                read.bytes_max.clamp(1, DOWNLOAD_BYTES_EXPECTED)
            }
        };
        room = room.saturating_sub(bytes);
    }
    downloads
}

/// Waits for all downloads, which run concurrently. Never completes if there are none.
async fn await_downloads(
    tier: &TierReader,
    downloads: &[(usize, TieredRead)],
    outcomes: &mut [Outcome],
) {
    if downloads.is_empty() {
        pending().await
    }
    for (at, read) in downloads {
        outcomes[*at] = Some(tier.read(read).await);
    }
}

/// Moves the records into the results. A read that found a gap is redirected to the local start
/// offset; returns whether there was one.
fn apply(
    found: &mut [PartitionRead],
    outcomes: &mut [Outcome],
    session: &mut FetchContext,
) -> bool {
    let mut has_gap = false;
    let all_params = session.partitions.iter_mut().map(|(_, params)| params);
    for ((found, outcome), params) in found.iter_mut().zip(outcomes).zip(all_params) {
        match (&found.tiered, &*outcome) {
            (Some(read), Some(Ok(TieredRecords::Batches { plan, aborted }))) => {
                found.aborted = read.committed_only.then(|| aborted.clone());
                found.available = plan.length();
                found.is_complete = true;
                found.plan = Some(plan.clone());
            }
            (Some(read), Some(Ok(TieredRecords::Gap))) => {
                params.fetch_offset = read.log.local_start_offset;
                params.last_fetched_epoch = LeaderEpoch::NONE;
                *outcome = None;
                has_gap = true;
            }
            _ => {}
        }
    }
    has_gap
}

fn report_failures(found: &mut [PartitionRead], outcomes: &[Outcome]) {
    for (found, outcome) in found.iter_mut().zip(outcomes) {
        if let Some(Err(error)) = outcome {
            *found = PartitionRead::failed(tier_code(error));
        }
    }
}
