//! Decides when the failures of an operation on the object store are a problem.

use std::time::Duration;

use tokio::time::Instant;

use super::TierOperation;
use milena_wire::model::Offset;
use milena_wire::model::health::{Kind, Problem, Severity};

/// Failures over a shorter time are left to the retries.
const DURATION_MIN: Duration = Duration::from_secs(5);
const ADVICE: &str = "correct what the error names; the broker retries by itself";

/// The consecutive failures of one operation in one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Outage {
    operation: TierOperation,
    first: Instant,
    last: Instant,
    /// The base offset of the segment whose read failed last, if a segment was read.
    segment: Option<Offset>,
}

impl Outage {
    /// Returns the outage after another failure.
    pub(super) fn extend(
        known: Option<&Outage>,
        operation: TierOperation,
        segment: Option<Offset>,
    ) -> Outage {
        let last = Instant::now();
        let first = known
            .filter(|it| !it.is_abandoned())
            .map_or(last, |it| it.first);
        Outage {
            operation,
            first,
            last,
            segment,
        }
    }

    /// Whether a success with this segment ends the outage. Other segments may be readable although
    /// one has lost its objects.
    pub(super) fn ends_with(&self, segment: Option<Offset>) -> bool {
        self.segment.is_none() || self.segment == segment || self.is_abandoned()
    }

    /// Whether the consumer or replica has stopped retrying, so that no success will end the outage.
    fn is_abandoned(&self) -> bool {
        match self.operation {
            TierOperation::Fetch => self.last.elapsed() > Duration::from_secs(60),
            TierOperation::BuildAuxState => self.last.elapsed() > Duration::from_secs(120),
            TierOperation::Copy | TierOperation::Delete => false,
        }
    }

    pub(super) fn problem(&self, error: &str) -> Option<Problem> {
        if self.last - self.first < DURATION_MIN || self.is_abandoned() {
            return None;
        }
        let (severity, kind, subject, effect) = match self.operation {
            TierOperation::Fetch => (
                Severity::Critical,
                Kind::ObjectStore,
                "reads",
                "consumers cannot read tiered records",
            ),
            TierOperation::BuildAuxState => (
                Severity::Critical,
                Kind::ObjectStore,
                "manifests",
                "a replica cannot read the state of its tier, which it needs to lead, catch up or free its disk",
            ),
            TierOperation::Copy => (
                Severity::Warning,
                Kind::UploadsStalled,
                "",
                "uploads fail, so segments accumulate on the disks",
            ),
            TierOperation::Delete => (
                Severity::Warning,
                Kind::ObjectStore,
                "deletions",
                "expired objects cannot be deleted",
            ),
        };
        Some(Problem::new(severity, kind, format!("{effect}: {error}"), ADVICE).about(subject))
    }
}
