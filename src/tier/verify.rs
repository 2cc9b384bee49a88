//! Checks that the objects of a manifest exist and match their checksums, and that no offset
//! is missing between them.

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
    /// The offset up to which the log is accounted for.
    checked_end: Offset,
}

impl Verified {
    /// Reports a gap if the segments do not reach `offset`.
    pub fn require_end(&mut self, offset: Offset) {
        if self.checked_end < offset {
            let gap = TierError::Gap {
                start: self.checked_end.0,
                last: offset.0 - 1,
            };
            self.problems.push((self.checked_end, gap));
            self.checked_end = offset;
        }
    }
}

impl PartitionTier {
    /// Verifies the segments of a manifest from `log_start` on. It changes nothing, and may run
    /// beside a live cluster.
    ///
    /// # Errors
    /// If the store cannot be read. Missing and damaged objects are part of the result.
    pub async fn verify(
        &self,
        manifest: &Manifest,
        log_start: Offset,
        depth: Depth,
    ) -> Result<Verified, TierError> {
        let mut verified = Verified {
            checked_end: log_start.max(manifest.log_start_offset()),
            ..Verified::default()
        };
        for page in &manifest.root.pages {
            match self.load_page(page).await {
                Ok(segments) => {
                    self.verify_segments(&segments, depth, &mut verified)
                        .await?;
                }
                Err(error) => {
                    if self.is_problem(&error, page.end_offset).await? {
                        verified.problems.push((page.base_offset, error));
                    }
                    verified.checked_end = verified.checked_end.max(page.end_offset);
                }
            }
        }
        self.verify_segments(&manifest.root.tail, depth, &mut verified)
            .await?;
        Ok(verified)
    }

    async fn verify_segments(
        &self,
        segments: &[SegmentInfo],
        depth: Depth,
        verified: &mut Verified,
    ) -> Result<(), TierError> {
        for segment in segments {
            if segment.end_offset <= verified.checked_end {
                continue;
            }
            verified.require_end(segment.base_offset);
            verified.checked_end = segment.end_offset;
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
