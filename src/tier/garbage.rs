//! Deletes the objects that a committed manifest has made obsolete.
//!
//! The collector keeps no state: it compares a listing with the manifest. A successor names only
//! objects of its predecessor and new ones, so an older object that the manifest does not name can
//! never be named again. This holds even if the caller is no longer the leader. Keys that the
//! collector cannot parse are left alone.

use milena_wire::model::Offset;

use crate::keys::{parse_offset_and_id, stem};
use crate::store::Listing;
use crate::{Manifest, ObjectId, ObjectInfo, PartitionTier, TierError};

/// How much of a partition a collection examines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sweep {
    /// Manifests, pages, and the segments below the manifest's first segment.
    Expired,
    /// All objects, including abandoned uploads. The cost is proportional to the size of the tier.
    Full,
}

/// The totals of a collection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Collected {
    /// The number of deleted objects.
    pub objects: u64,
    /// Their size in bytes.
    pub bytes: u64,
    /// The number of deleted segments.
    pub segments: u64,
}

impl PartitionTier {
    /// Deletes the objects that neither `manifest` nor any successor can name. The manifest must be
    /// committed, and readers of its predecessors must have had time to finish.
    pub async fn collect_garbage(
        &self,
        manifest: &Manifest,
        sweep: Sweep,
    ) -> Result<Collected, TierError> {
        let mut collected = Collected::default();
        let Some(reference) = manifest.reference() else {
            return Ok(collected);
        };
        // If the manifest is gone, the partition was reset and the listing has another history.
        self.load_manifest(reference).await?;
        let current = reference.id;
        let is_old_manifest = |key: &str| {
            ObjectId::parse(stem(key)).is_some_and(|id| id != current && precedes(id, current))
        };
        let is_old_page = |key: &str| {
            parse_offset_and_id(key).is_some_and(|(_, id)| {
                precedes(id, current) && manifest.root.pages.iter().all(|page| page.id != id)
            })
        };
        // Manifests go first, so that a restore never finds one whose segments are gone.
        self.collect_where(&self.keys.manifests(), &is_old_manifest, &mut collected)
            .await?;
        self.collect_where(&self.keys.pages(), &is_old_page, &mut collected)
            .await?;
        self.collect_segments(manifest, current, sweep, &mut collected)
            .await?;
        Ok(collected)
    }

    async fn collect_where(
        &self,
        prefix: &str,
        is_obsolete: &(dyn Fn(&str) -> bool + Sync),
        collected: &mut Collected,
    ) -> Result<(), TierError> {
        let mut listing = Listing::new(self.tier.store(), prefix);
        while let Some(mut objects) = listing.next_page().await? {
            objects.retain(|object| is_obsolete(&object.key));
            self.delete_objects(objects, collected).await?;
        }
        Ok(())
    }

    async fn collect_segments(
        &self,
        manifest: &Manifest,
        current: ObjectId,
        sweep: Sweep,
        collected: &mut Collected,
    ) -> Result<(), TierError> {
        let limit = match (sweep, manifest.first_segment()) {
            (Sweep::Expired, Some(first)) => first.base_offset,
            _ => Offset(i64::MAX),
        };
        let prefix = self.keys.segments();
        let mut listing = Listing::new(self.tier.store(), &prefix);
        while let Some(objects) = listing.next_page().await? {
            let mut obsolete = Vec::new();
            for object in objects {
                let Some((base_offset, id)) = parse_offset_and_id(&object.key) else {
                    continue;
                };
                if base_offset >= limit {
                    return self.delete_objects(obsolete, collected).await;
                }
                // The current leader may still add an upload that starts at the end of the tier.
                let is_pending = id.leader_epoch == current.leader_epoch
                    && id.sequence > manifest.root.truncation_sequence
                    && base_offset >= manifest.end_offset();
                if !precedes(id, current) || is_pending {
                    continue;
                }
                let named = self.segment_for_offset(manifest, base_offset).await?;
                if named.is_none_or(|segment| segment.id != id) {
                    obsolete.push(object);
                }
            }
            self.delete_objects(obsolete, collected).await?;
        }
        Ok(())
    }

    async fn delete_objects(
        &self,
        objects: Vec<ObjectInfo>,
        collected: &mut Collected,
    ) -> Result<(), TierError> {
        for object in &objects {
            collected.objects += 1;
            collected.bytes = collected.bytes.saturating_add(object.size);
            collected.segments += u64::from(object.key.ends_with(".meta"));
        }
        let keys = objects.into_iter().map(|object| object.key).collect();
        self.tier.delete(keys).await
    }
}

/// Returns whether an object was written by an earlier leader than the manifest `current`, or by
/// the same leader on the basis of an earlier manifest.
fn precedes(id: ObjectId, current: ObjectId) -> bool {
    (id.leader_epoch, id.sequence) <= (current.leader_epoch, current.sequence)
}
