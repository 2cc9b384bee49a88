//! Loads the state of a share-partition, and applies `share.auto.offset.reset` to a new one.
//!
//! Invariant: a loaded state describes only records that the log still has. Otherwise the records that
//! replace truncated ones would count as finished.

use std::time::Duration;

use super::context::{Identity, RETRY_BACKOFF, ShareContext};
use crate::partition::epoch_skip::SkipEpoch;
use crate::partition::lookup::{find, tiered_log};
use crate::partition::messages::View;
use milena_storage::StorageError;
use milena_tier::TierError;
use milena_wire::model::share::{ShareState, ShareStateError};
use milena_wire::model::{ErrorCode, LeaderEpoch, Offset, ShareOffsetReset, Timestamp};

/// The reason why the initial start offset is not known yet.
#[derive(Debug, thiserror::Error)]
enum ResetError {
    #[error("the partition is not ready")]
    NotReady,
    #[error(transparent)]
    Log(#[from] StorageError),
    #[error(transparent)]
    Tier(#[from] TierError),
}

/// The reason why the state is not loaded yet.
#[derive(Debug, thiserror::Error)]
enum LoadError {
    #[error(transparent)]
    State(#[from] ShareStateError),
    #[error("cannot read the leader epochs in tiered storage: {0}")]
    Tier(#[from] TierError),
}

/// Returns the error code if the coordinator's state no longer belongs to this actor, so that a
/// retry cannot succeed.
pub(super) fn fencing_code(error: ShareStateError) -> Option<ErrorCode> {
    match error {
        ShareStateError::Rejected(
            code @ (ErrorCode::FencedLeaderEpoch
            | ErrorCode::FencedStateEpoch
            | ErrorCode::GroupIdNotFound
            | ErrorCode::InvalidRequest),
        ) => Some(code),
        _ => None,
    }
}

/// Returns the stored state and the start offset. It retries until it succeeds or is fenced, so the
/// caller must cancel it when the share-partition is no longer used.
pub(super) async fn load(
    context: &ShareContext,
    identity: &Identity,
) -> Result<(ShareState, Offset), ErrorCode> {
    let state = loop {
        match read_state(context, identity).await {
            Ok(state) => break state,
            Err(error) => {
                if let LoadError::State(error) = error
                    && let Some(code) = fencing_code(error)
                {
                    if code == ErrorCode::FencedLeaderEpoch {
                        skip_stored_epoch(context, identity).await;
                    }
                    return Err(code);
                }
                context.warnings.warn(format_args!(
                    "cannot load the state of {identity}: {error}; retrying"
                ));
            }
        }
        tokio::time::sleep(RETRY_BACKOFF).await;
    };
    if let Some(start) = state.start_offset {
        return Ok((state, start));
    }
    loop {
        match initial_start(context, identity).await {
            Ok(start) => return Ok((state, start)),
            Err(ResetError::NotReady) => {}
            Err(error) => context.warnings.warn(format_args!(
                "cannot find the start offset of {identity}: {error}; retrying"
            )),
        }
        tokio::time::sleep(RETRY_BACKOFF).await;
    }
}

/// Reports the state's leader epoch to the partition. If a quorum recovery has lost that epoch, it
/// would fence every leader.
async fn skip_stored_epoch(context: &ShareContext, identity: &Identity) {
    let parts = &context.parts;
    // After a failure, the next fetch tries again.
    if let Ok(stored) = parts.state.read_summary(identity.key.clone()).await {
        let skip = SkipEpoch(stored.leader_epoch);
        parts.partitions.send(vec![(identity.partition(), skip)]);
    }
}

/// Reads the stored state. If it covers records that the log has lost, truncates it first.
async fn read_state(context: &ShareContext, identity: &Identity) -> Result<ShareState, LoadError> {
    let client = &context.parts.state;
    let key = &identity.key;
    let view = ready_view(context, identity).await;
    let leader_epoch = view.leader_epoch;
    let mut epochs = view.local_epoch_starts();
    let state = match client.read(key.clone(), leader_epoch, epochs.clone()).await {
        Err(error) if error.code() == ErrorCode::OffsetMovedToTieredStorage => {
            let manifest = context
                .parts
                .partitions
                .manifest(identity.partition(), &view);
            epochs = view.epoch_starts(manifest).await?;
            client.read(key.clone(), leader_epoch, epochs.clone()).await
        }
        result => result,
    }?;
    let is_current = state.log_epoch >= Some(leader_epoch);
    let Some(state_end) = state.end_offset().filter(|_| !is_current) else {
        return Ok(state);
    };
    let log_epoch = state.log_epoch.unwrap_or(leader_epoch);
    let log_end = end_of_epoch(context, identity, log_epoch).await?;
    if state_end <= log_end {
        return Ok(state);
    }
    client
        .truncate(key.clone(), state.state_epoch, leader_epoch, log_end)
        .await?;
    Ok(client.read(key.clone(), leader_epoch, epochs).await?)
}

/// Waits until the partition's log has switched to the leader's epoch.
async fn ready_view(context: &ShareContext, identity: &Identity) -> View {
    loop {
        if let Ok(view) = view(context, identity).await {
            return view;
        }
        tokio::time::sleep(RETRY_BACKOFF).await;
    }
}

/// Returns the offset after the last record that this log has of a leader epoch.
async fn end_of_epoch(
    context: &ShareContext,
    identity: &Identity,
    epoch: LeaderEpoch,
) -> Result<Offset, TierError> {
    loop {
        let view = ready_view(context, identity).await;
        let manifest = context
            .parts
            .partitions
            .manifest(identity.partition(), &view);
        if let Some((_, end)) = view.end_of_epoch(epoch, manifest).await? {
            return Ok(end);
        }
        tokio::time::sleep(RETRY_BACKOFF).await;
    }
}

async fn view(context: &ShareContext, identity: &Identity) -> Result<View, ResetError> {
    let partitions = &context.parts.partitions;
    let view = partitions.leader_view(identity.partition(), identity.leader_epoch.get());
    view.await.ok_or(ResetError::NotReady)
}

async fn initial_start(context: &ShareContext, identity: &Identity) -> Result<Offset, ResetError> {
    let view = view(context, identity).await?;
    match context.settings(identity).offset_reset {
        ShareOffsetReset::Earliest => Ok(view.log_start_offset),
        _ if view.has_stale_high_watermark => Err(ResetError::NotReady),
        ShareOffsetReset::Latest => Ok(view.high_watermark),
        ShareOffsetReset::ByDuration(_) if view.may_lack_segments() => Err(ResetError::NotReady),
        ShareOffsetReset::ByDuration(age) => {
            let found = first_within(context, identity, &view, age).await?;
            Ok(found.map_or(view.high_watermark, |it| it.min(view.high_watermark)))
        }
    }
}

/// Returns the offset of the first record that is at most `age` old.
async fn first_within(
    context: &ShareContext,
    identity: &Identity,
    view: &View,
    age: Duration,
) -> Result<Option<Offset>, ResetError> {
    let age_ms = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
    let target = Timestamp(context.parts.clock.wall().0.saturating_sub(age_ms).max(0));
    let log = view.log.clone();
    let search = view
        .threads
        .for_client_reads()
        .run(move || log.offset_for_timestamp(target));
    let local = search.await.map_err(|_| ResetError::NotReady)??;
    // Records only move from the local log to the tier, so searching the tier second misses none.
    let local_start = view.log.log_start_offset();
    let image = context.image();
    let remote = find(&image, &identity.partition())
        .and_then(|(_, partition)| partition.remote())
        .filter(|remote| view.remote.is_some() && target <= remote.newest);
    let name = identity.name.clone();
    let mut tiered = None;
    if let Some(remote) = remote
        && let Some(log) = tiered_log(identity.key.topic_id, name, remote, local_start)
    {
        let reader = context.parts.partitions.tier_reader();
        let reader = reader.ok_or(TierError::Stopped)?;
        tiered = reader
            .offset_for_timestamp(&log, remote.log_start, target)
            .await?;
    }
    Ok(tiered.or(local).map(|found| found.offset))
}
