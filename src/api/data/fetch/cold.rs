//! Loads the records of a fetch that may not be in the page cache, on the threads for reads.
//!
//! The partitions are loaded concurrently, and only as far as the response has room for them.
//! Invariant: a partition that is not loaded in time has no records in the response, and a follower
//! that catches up does not delay the partitions in which it is in sync.

use std::future::pending;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use super::reader::{FetchReader, PartitionRead};
use crate::errors::read_code;
use milena_actors::partition::cold_read::{ColdRead, LoadError, LoadedRead};
use milena_actors::partition::session_watch::SessionWatch;
use milena_storage::ReadError;
use milena_wire::model::ErrorCode;

/// How long a follower's fetch with other records waits for partitions that are catching up. A
/// load that takes longer continues, so that a later fetch finds the records in the page cache.
const CATCH_UP_WAIT: Duration = Duration::from_millis(5);

/// Marks the ranges that are not in memory as cold, and returns whether any partition is cold.
pub(super) fn find(found: &mut [PartitionRead]) -> bool {
    for found in found.iter_mut() {
        if let Some(plan) = found.plan.take_if(|plan| !plan.is_in_memory()) {
            let aborted = found.aborted.clone().unwrap_or_default();
            found.cold = Some(Box::new(ColdRead::Planned(plan, aborted)));
        }
    }
    found.iter().any(|found| found.cold.is_some())
}

/// Replaces the cold reads that fit into the response with their plans.
pub(super) async fn load(
    reader: &FetchReader<'_>,
    found: &mut [PartitionRead],
    watch: Option<&SessionWatch>,
) {
    let data = &reader.gateway.data;
    let deadline = data.clock.now() + data.limits.query_timeout;
    let has_others = found
        .iter()
        .any(|it| it.available > 0 && !it.is_catching_up);
    let mut timeout = std::pin::pin!(catch_up_timeout(reader, has_others, watch));
    let mut skips_catching_up = false;
    // A partition may have fewer bytes than estimated, which leaves room for another round.
    loop {
        let reads = take_next_reads(found, reader.bytes_max, skips_catching_up);
        if reads.is_empty() {
            return;
        }
        let mut required = reads
            .iter()
            .filter(|(at, _)| !found[*at].is_catching_up)
            .count();
        let mut loads: FuturesUnordered<_> = reads
            .into_iter()
            .map(|(at, read)| load_one(reader, at, read, &found[at]))
            .collect();
        while !loads.is_empty() && (required > 0 || !skips_catching_up) {
            tokio::select! {
                biased;
                Some((at, loaded)) = loads.next() => {
                    required -= usize::from(!found[at].is_catching_up);
                    apply(&mut found[at], loaded);
                }
                () = &mut timeout, if !skips_catching_up => skips_catching_up = true,
                () = data.alarm.at(deadline) => return,
            }
        }
    }
}

/// Completes [`CATCH_UP_WAIT`] after a follower has other records to receive, or has sent another
/// request. It never completes for a consumer.
async fn catch_up_timeout(
    reader: &FetchReader<'_>,
    has_others: bool,
    watch: Option<&SessionWatch>,
) {
    let data = &reader.gateway.data;
    if reader.replica.is_none() {
        return pending().await;
    }
    if !has_others {
        let changed = async {
            match watch {
                Some(watch) => watch.woken().await,
                None => pending().await,
            }
        };
        tokio::select! {
            biased;
            () = changed => {}
            () = reader.context.connection.request_blocked() => {}
        }
    }
    data.alarm.at(data.clock.now() + CATCH_UP_WAIT).await;
}

/// Takes the cold reads that the response has room for, with their positions.
fn take_next_reads(
    found: &mut [PartitionRead],
    bytes_max: usize,
    skips_catching_up: bool,
) -> Vec<(usize, ColdRead)> {
    let mut reads = Vec::new();
    // The first batch is returned whole even if the limit is 0.
    let mut room = bytes_max.max(1);
    for (at, found) in found.iter_mut().enumerate() {
        if room == 0 {
            break;
        }
        let is_skipped = skips_catching_up && found.is_catching_up;
        let bytes = match found.cold.take_if(|_| !is_skipped) {
            Some(read) => {
                reads.push((at, *read));
                found.available
            }
            None => found.bytes(),
        };
        room = room.saturating_sub(bytes);
    }
    reads
}

type Loaded = Result<Option<LoadedRead>, LoadError>;

fn load_one(
    reader: &FetchReader<'_>,
    at: usize,
    read: ColdRead,
    found: &PartitionRead,
) -> impl Future<Output = (usize, Loaded)> + use<> {
    reader.gateway.records.cold_reads.inc();
    let threads = found.threads.as_ref().map(|threads| {
        if reader.context.connection.is_node() {
            threads.for_node_reads().clone()
        } else {
            threads.for_client_reads().clone()
        }
    });
    async move {
        match threads {
            Some(threads) => (at, read.load(&threads).await),
            None => (at, Ok(None)),
        }
    }
}

fn apply(found: &mut PartitionRead, loaded: Loaded) {
    let error = match loaded {
        Ok(Some(LoadedRead { plan, aborted })) => {
            found.aborted = found.aborted.take().map(|_| aborted);
            found.plan = Some(plan).filter(|plan| !plan.is_empty());
            return;
        }
        Ok(None) => return,
        Err(LoadError::Log(error)) => {
            if let ReadError::Storage(cause) = &error {
                log::error!("cannot read records: {cause}");
            }
            read_code(&error.into())
        }
        Err(LoadError::Job(_)) => ErrorCode::KafkaStorageError,
    };
    *found = PartitionRead {
        throttled: found.throttled.take(),
        ..PartitionRead::failed(error)
    };
}
