//! Deletes the objects that a committed manifest has made obsolete.
//!
//! The collector keeps no state: it compares a listing with the manifest. It considers only objects
//! that are older than the manifest, which is safe even if the caller is no longer the leader. Keys
//! that it cannot parse are left alone.
//!
//! Invariant: a complete segment is not deleted merely because the manifest does not name it. The
//! metadata may have been rolled back, and the segment may have the only copy of its records.

use milena_wire::model::{Offset, Timestamp};

use crate::error::unless_lost;
use crate::keys::{parse_offset_and_id, stem};
use crate::store::Listing;
use crate::{Manifest, ManifestRef, ObjectId, ObjectInfo, PartitionTier, TierError};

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
    /// Whether an abandoned upload was kept because the tier does not reach its end yet.
    pub is_unfinished: bool,
}

impl PartitionTier {
    /// Deletes the objects that neither a manifest nor any successor needs. The manifest must be
    /// committed, and readers of its predecessors must have had time to finish.
    pub async fn collect_garbage(
        &self,
        reference: ManifestRef,
        sweep: Sweep,
    ) -> Result<Collected, TierError> {
        let mut collected = Collected::default();
        let manifest = &self.load_manifest(reference).await?;
        let current = reference.id;
        let is_old_manifest = |key: &str| {
            ObjectId::parse(stem(key)).is_some_and(|id| id != current && !id.is_after(current))
        };
        let is_old_page = |key: &str| {
            parse_offset_and_id(key).is_some_and(|(_, id)| {
                !id.is_after(current) && manifest.root.pages.iter().all(|page| page.id != id)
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

    /// Deletes the segments that end at or below the committed log start offset, although
    /// `manifest` still names them. A full store has no room for its successor until then.
    pub async fn delete_expired(
        &self,
        manifest: &Manifest,
        log_start: Offset,
    ) -> Result<Collected, TierError> {
        let first_kept = self.segment_for_offset(manifest, log_start).await?;
        let limit = first_kept.map_or(manifest.end_offset(), |it| it.base_offset);
        let is_expired = |key: &str| parse_offset_and_id(key).is_some_and(|(base, _)| base < limit);
        let mut collected = Collected::default();
        self.collect_where(&self.keys.segments(), &is_expired, &mut collected)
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
        // The objects of an upload are consecutive, and share one decision.
        let mut decided = None;
        while let Some(objects) = listing.next_page().await? {
            let mut obsolete = Vec::new();
            for object in objects {
                let Some(upload @ (base_offset, id)) = parse_offset_and_id(&object.key) else {
                    continue;
                };
                if base_offset >= limit {
                    return self.delete_objects(obsolete, collected).await;
                }
                // The current leader may still add an upload that starts at the end of the tier.
                let is_pending = id.leader_epoch == current.leader_epoch
                    && id.sequence > manifest.root.truncation_sequence
                    && base_offset >= manifest.end_offset();
                if id.is_after(current) || is_pending {
                    continue;
                }
                let is_obsolete = match decided {
                    Some((last, is_obsolete)) if last == upload => is_obsolete,
                    _ => self.is_obsolete(manifest, upload, collected).await?,
                };
                decided = Some((upload, is_obsolete));
                obsolete.extend(is_obsolete.then_some(object));
            }
            self.delete_objects(obsolete, collected).await?;
        }
        Ok(())
    }

    /// Returns whether an upload has expired, was discarded, is incomplete, or is a duplicate.
    async fn is_obsolete(
        &self,
        manifest: &Manifest,
        (base_offset, id): (Offset, ObjectId),
        collected: &mut Collected,
    ) -> Result<bool, TierError> {
        let named = self.segment_for_offset(manifest, base_offset).await?;
        if named
            .is_some_and(|it| it.id == id || it.is_placeholder() && it.base_offset <= base_offset)
        {
            return Ok(false);
        }
        if base_offset < manifest.log_start_offset()
            || id.sequence <= manifest.root.truncation_sequence
        {
            return Ok(true);
        }
        let upload = match self.read_entry(base_offset, id, Timestamp::NONE).await {
            Err(error) if error.is_lost() => return Ok(error.is_not_found()),
            upload => upload?,
        };
        let last_offset = upload.end_offset + -1;
        let Some(named) = self.segment_for_offset(manifest, last_offset).await? else {
            collected.is_unfinished = true;
            return Ok(false);
        };
        // Two logs that have the same batch at an offset are equal up to there.
        let own = match self.batch_at(&upload, last_offset).await {
            Err(error) if error.is_lost() => return Ok(error.is_not_found()),
            own => own?,
        };
        Ok(unless_lost(self.batch_at(&named, last_offset).await)? == Some(own))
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
