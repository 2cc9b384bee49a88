//! Checks that the objects of a manifest exist and match their checksums.

use milena_wire::model::Offset;

use crate::{Manifest, PartitionTier, SegmentInfo, TierError};

/// How much a verification reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    /// Manifest pages, segment indexes and producer snapshots.
    Metadata,
    /// All record batches as well.
    Records,
}

/// The result of a verification.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Verified {
    /// The number of intact segments.
    pub segments: u64,
    /// Their size in bytes.
    pub bytes: u64,
    /// The offset at which each missing or damaged segment or page starts, and its error.
    pub problems: Vec<(Offset, TierError)>,
}

impl PartitionTier {
    /// Verifies the segments of a manifest. It changes nothing, and may run beside a live cluster.
    ///
    /// # Errors
    /// If the store cannot be read. Missing and damaged objects are part of the result.
    pub async fn verify(&self, manifest: &Manifest, depth: Depth) -> Result<Verified, TierError> {
        let mut verified = Verified::default();
        for page in &manifest.root.pages {
            match self.load_page(page).await {
                Ok(segments) => {
                    self.verify_segments(manifest, &segments, depth, &mut verified)
                        .await?;
                }
                Err(error) => {
                    if self.is_problem(&error, page.end_offset).await? {
                        verified.problems.push((page.base_offset, error));
                    }
                }
            }
        }
        self.verify_segments(manifest, &manifest.root.tail, depth, &mut verified)
            .await?;
        Ok(verified)
    }

    async fn verify_segments(
        &self,
        manifest: &Manifest,
        segments: &[SegmentInfo],
        depth: Depth,
        verified: &mut Verified,
    ) -> Result<(), TierError> {
        for segment in segments {
            if segment.end_offset <= manifest.log_start_offset() {
                continue;
            }
            match self.verify_segment(segment, depth).await {
                Ok(()) => {
                    verified.segments += 1;
                    verified.bytes = verified.bytes.saturating_add(segment.size);
                }
                Err(error) => {
                    if self.is_problem(&error, segment.end_offset).await? {
                        verified.problems.push((segment.base_offset, error));
                    }
                }
            }
        }
        Ok(())
    }

    async fn verify_segment(&self, segment: &SegmentInfo, depth: Depth) -> Result<(), TierError> {
        self.load_producer_snapshot(segment).await?;
        if depth == Depth::Records {
            for chunk in &self.load_segment(segment).await?.chunks {
                self.read_chunk(segment, chunk).await?;
            }
        }
        Ok(())
    }

    /// Returns whether an error means data loss. It does not if retention has deleted the offsets
    /// below `end_offset` since the verification began.
    async fn is_problem(&self, error: &TierError, end_offset: Offset) -> Result<bool, TierError> {
        if error.is_corrupt() {
            return Ok(true);
        }
        if !error.is_not_found() {
            return Err(error.clone());
        }
        let newest = self.load_newest_manifest().await?;
        Ok(newest.is_some_and(|newest| newest.log_start_offset() < end_offset))
    }
}
