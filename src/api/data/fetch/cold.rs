//! Loads the records of a fetch that may not be in the page cache, on the threads for reads.
//!
//! The partitions are loaded concurrently, and only as far as the response and the
//! broker's limits (`cold_read_limits`) have room for them.
//!
//! Invariant: a partition that is not loaded in time has no records in the response, and a follower
//! that catches up delays the partitions in which it is in sync only if it makes no progress
//! otherwise.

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
/// After this long without a successful catch-up read, one fetch waits up to this long for it.
/// Otherwise a busy disk or a small page cache would keep the follower out of the ISR under load.
const STARVATION: Duration = Duration::from_millis(500);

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
    let now = reader.gateway.data.clock.now();
    let skipped_since = &reader.context.connection.catch_up_skipped_since;
    let since = skipped_since.take().unwrap_or(now);
    let is_starving = now.since(since) >= STARVATION;
    let wait = if is_starving {
        STARVATION
    } else {
        CATCH_UP_WAIT
    };
    load_in_rounds(reader, found, watch, wait).await;
    let catching_up = || found.iter().filter(|it| it.is_catching_up);
    if catching_up().any(|it| it.available > 0) && catching_up().all(|it| it.plan.is_none()) {
        skipped_since.set(Some(since));
    }
}

async fn load_in_rounds(
    reader: &FetchReader<'_>,
    found: &mut [PartitionRead],
    watch: Option<&SessionWatch>,
    catch_up_wait: Duration,
) {
    let data = &reader.gateway.data;
    let deadline = data.clock.now() + data.limits.query_timeout;
    let has_others = found
        .iter()
        .any(|it| it.available > 0 && !it.is_catching_up);
    let mut timeout = std::pin::pin!(catch_up_timeout(reader, has_others, watch, catch_up_wait));
    let mut skips_catching_up = false;
    let mut has_loaded = false;
    // A partition may have fewer bytes than estimated, which leaves room for another round.
    loop {
        let reads = take_next_reads(reader, found, skips_catching_up, has_loaded);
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
                    apply(reader, &mut found[at], loaded);
                    has_loaded |= found[at].plan.is_some();
                }
                () = &mut timeout, if !skips_catching_up => skips_catching_up = true,
                () = data.alarm.at(deadline) => return,
            }
        }
    }
}

/// Completes `wait` after a follower has other records to receive, or has sent another
/// request. It never completes for a consumer.
async fn catch_up_timeout(
    reader: &FetchReader<'_>,
    has_others: bool,
    watch: Option<&SessionWatch>,
    wait: Duration,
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
    data.alarm.at(data.clock.now() + wait).await;
}

/// Takes the cold reads that fit into the response and the broker's limits, with their positions.
/// The first read of a fetch is exempt from those limits.
fn take_next_reads(
    reader: &FetchReader<'_>,
    found: &mut [PartitionRead],
    skips_catching_up: bool,
    has_loaded: bool,
) -> Vec<(usize, ColdRead)> {
    let limits = &reader.gateway.data.cold_reads;
    let is_node = reader.context.connection.is_node();
    let mut reads = Vec::new();
    if has_loaded && limits.files.are_scarce() {
        return reads;
    }
    // The first batch is returned whole even if the limit is 0.
    let mut room = reader.bytes_max.max(1);
    for (at, found) in found.iter_mut().enumerate() {
        if room == 0 || reads.len() == limits.files.per_reader() {
            break;
        }
        if found.cold.is_none() || skips_catching_up && found.is_catching_up {
            room = room.saturating_sub(found.bytes());
            continue;
        }
        if !is_node {
            found.loaded = limits.try_reserve(found.available);
            if found.loaded.is_none() && (has_loaded || !reads.is_empty()) {
                break;
            }
        }
        reads.extend(found.cold.take().map(|read| (at, *read)));
        room = room.saturating_sub(found.available);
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

fn apply(reader: &FetchReader<'_>, found: &mut PartitionRead, loaded: Loaded) {
    let error = match loaded {
        Ok(Some(LoadedRead { plan, aborted })) => {
            found.aborted = found.aborted.take().map(|_| aborted);
            found.plan = Some(plan).filter(|plan| !plan.is_empty());
            return;
        }
        Ok(None) => return,
        Err(LoadError::Log(error)) => {
            if let ReadError::Storage(cause) = &error {
                let warnings = &reader.gateway.warnings;
                warnings.log(
                    log::Level::Error,
                    format_args!("cannot read records: {cause}"),
                );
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
