//! Derives a manifest from its predecessor and writes it.

use std::sync::Arc;

use milena_wire::model::{LeaderEpoch, Offset, Timestamp};

use crate::codec::Kind;
use crate::manifest::{PAGE_SEGMENTS, PageInfo, Root};
use crate::{
    Manifest, ManifestRef, ObjectId, PartitionTier, SegmentInfo, TierError, UploadedSegment,
};

/// The difference between a manifest and its successor. The fields are applied in order.
#[derive(Debug, Clone, Default)]
pub struct ManifestChange {
    /// Removes the segments that end above this offset, and lets the collector delete them.
    pub truncate_to: Option<Offset>,
    /// Removes the segments that end above this offset, but leaves their objects until they expire.
    pub unlist_from: Option<Offset>,
    /// Adds a segment at the end.
    pub append: Option<UploadedSegment>,
    /// Raises the log start offset, and removes the segments that end at or below it.
    pub log_start_offset: Option<Offset>,
}

impl PartitionTier {
    /// Writes the successor of `base`. It takes effect when the caller commits its reference.
    pub async fn write_manifest(
        &self,
        base: &Manifest,
        leader_epoch: LeaderEpoch,
        change: ManifestChange,
    ) -> Result<Manifest, TierError> {
        self.tier.check_owner().await?;
        let id = self.new_id(base, leader_epoch);
        let mut root = Root::clone(&base.root);
        if let Some(offset) = change.truncate_to.or(change.unlist_from) {
            self.truncate(&mut root, offset).await?;
        }
        if let Some(segment) = change.append {
            append(&mut root, segment)?;
        }
        if change.truncate_to.is_some() {
            root.truncation_sequence = id.sequence;
        }
        let start = change.log_start_offset.unwrap_or_default();
        self.trim(&mut root, start).await?;
        while root.tail.len() > PAGE_SEGMENTS {
            self.write_page(&mut root, id).await?;
        }
        debug_assert_eq!(root.first.is_none(), root.tail.is_empty());
        debug_assert_eq!(root.first.is_none(), root.segment_count == 0);
        let key = self.keys.manifest(id);
        let checksum = self.tier.write(&key, Kind::Manifest, &root).await?;
        Ok(Manifest {
            reference: Some(ManifestRef { id, checksum }),
            root: Arc::new(root),
        })
    }

    async fn truncate(&self, root: &mut Root, offset: Offset) -> Result<(), TierError> {
        if offset >= root.end_offset {
            root.log_start_offset = root.log_start_offset.min(offset);
            return Ok(());
        }
        let mut end = offset;
        loop {
            while let Some(last) = root.tail.pop_if(|last| last.end_offset > offset) {
                subtract(root, &last);
                end = end.min(last.base_offset);
            }
            if !root.tail.is_empty() {
                break;
            }
            let Some(page) = root.pages.pop() else {
                root.first = None;
                break;
            };
            let start = root.log_start_offset;
            root.tail = self.load_page(&page).await?.to_vec();
            root.tail.retain(|segment| segment.end_offset > start);
        }
        root.end_offset = root.tail.last().map_or(end, |last| last.end_offset);
        root.log_start_offset = root.log_start_offset.min(offset);
        root.leader_epochs.truncate_from_end(root.end_offset);
        Ok(())
    }

    async fn trim(&self, root: &mut Root, start: Offset) -> Result<(), TierError> {
        let start = start.max(root.log_start_offset);
        while let Some(first) = root.first.take_if(|first| first.end_offset <= start) {
            subtract(root, &first);
            root.pages.retain(|page| page.end_offset > first.end_offset);
            root.tail.retain(|next| next.end_offset > first.end_offset);
            root.first = self.next_segment(root, first.end_offset).await?;
        }
        root.log_start_offset = start;
        root.leader_epochs.truncate_from_start(start);
        Ok(())
    }

    /// Moves the oldest segments of the tail into a new page.
    async fn write_page(&self, root: &mut Root, id: ObjectId) -> Result<(), TierError> {
        let rest = root.tail.split_off(PAGE_SEGMENTS);
        let segments = std::mem::replace(&mut root.tail, rest);
        let base_offset = segments[0].base_offset;
        let max_timestamp = segments.iter().map(|segment| segment.max_timestamp).max();
        let key = self.keys.page(base_offset, id);
        let checksum = self.tier.write(&key, Kind::Page, &segments).await?;
        root.pages.push(PageInfo {
            id,
            base_offset,
            end_offset: segments[PAGE_SEGMENTS - 1].end_offset,
            max_timestamp: max_timestamp.unwrap_or(Timestamp::NONE),
            checksum,
        });
        Ok(())
    }
}

fn append(root: &mut Root, segment: UploadedSegment) -> Result<(), TierError> {
    let info = segment.info;
    if info.base_offset < root.end_offset || info.id.sequence <= root.truncation_sequence {
        return Err(TierError::Overlap {
            offset: info.base_offset.0,
            end: root.end_offset.0,
        });
    }
    root.push(info);
    for entry in segment.leader_epochs.entries() {
        root.leader_epochs.assign(entry.epoch, entry.start_offset);
    }
    Ok(())
}

fn subtract(root: &mut Root, segment: &SegmentInfo) {
    root.size_bytes = root.size_bytes.saturating_sub(segment.size);
    root.segment_count = root.segment_count.saturating_sub(1);
}
