//! Removes the objects of deleted topics from the object store.
//!
//! The unfenced broker with the lowest id does this. Topic ids are never reused, so it is harmless
//! if two brokers do. Invariant: only a topic that the metadata lists as deleted is removed.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use arc_swap::ArcSwap;
use tokio::time::Instant;

use super::{Tiering, TieringError};
use crate::deletion_hold::Cause;
use milena_metadata::Image;
use milena_metadata::controller::Request;
use milena_tier::TierError;
use milena_wire::CollectTree as _;
use milena_wire::model::{BrokerId, TopicId};

/// Removes the objects of deleted topics until the broker stops.
pub async fn delete_topics(tiering: Weak<Tiering>, broker: BrokerId, image: Arc<ArcSwap<Image>>) {
    let writable = tiering.upgrade().filter(|tiering| !tiering.is_read_only());
    let Some(interval) = writable.map(|tiering| tiering.interval) else {
        return;
    };
    let mut deleted_at: BTreeMap<TopicId, Instant> = BTreeMap::new();
    loop {
        let since = |id: &TopicId| {
            (
                *id,
                deleted_at.get(id).copied().unwrap_or_else(Instant::now),
            )
        };
        deleted_at = image
            .load()
            .remote_deletions
            .iter()
            .map(since)
            .collect_tree();
        // The delay lets the former leaders cancel their uploads.
        tokio::time::sleep(interval).await;
        let Some(tiering) = tiering.upgrade() else {
            return;
        };
        for (topic_id, at) in &deleted_at {
            if at.elapsed() < tiering.delete_delay
                || tiering.permit(Cause::RemoteObjects).is_err()
                || !is_responsible(&image.load(), broker, topic_id)
            {
                continue;
            }
            match delete_topic(&tiering, *topic_id).await {
                Ok(()) => log::info!("removed the deleted topic {topic_id} from remote storage"),
                Err(TieringError::Stopped) => return,
                Err(TieringError::Store(
                    TierError::CheckingWriters | TierError::Stopped | TierError::DeletionHeld,
                )) => {}
                Err(error) => log::warn!(
                    "removing the deleted topic {topic_id} from remote storage failed and will be retried: {error}"
                ),
            }
        }
    }
}

fn is_responsible(image: &Image, broker: BrokerId, topic_id: &TopicId) -> bool {
    let first = image.alive_brokers().next();
    image.remote_deletions.contains(topic_id) && first.is_some_and(|first| first.id == broker)
}

async fn delete_topic(tiering: &Tiering, topic_id: TopicId) -> Result<(), TieringError> {
    let tier = tiering.tier().ok_or(TieringError::Disabled)?;
    tier.delete_topic(topic_id).await?;
    tiering
        .request(Request::FinishRemoteDeletion { topic_id })
        .await
}
