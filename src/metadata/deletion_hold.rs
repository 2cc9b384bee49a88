//! The cluster-wide hold on deletion, as the metadata stores it.
//!
//! It is a default of all brokers, so earlier releases replicate it, although they do not enforce it.
//! Invariant: the hold can be set and lifted while the metadata has no room for other settings.

use crate::controller::{ConfigOperation, Operation, Request};
use crate::schema_ids::{self, ID_SKIP};
use crate::{ConfigResource, Image, MetadataRecord, ResourceKind};
use milena_wire::model::Timestamp;
use milena_wire::model::health::{Kind, Problem};

/// The broker key of the hold.
pub const HOLD: &str = "milena.deletion.hold";

/// Returns the cluster's value, or `None` if it has never had a hold.
pub fn stored(image: &Image) -> Option<bool> {
    let value = image.config(ResourceKind::Broker, "")?.get(HOLD)?;
    Some(value.trim().eq_ignore_ascii_case("true"))
}

/// Returns the record that sets the hold.
pub fn record() -> MetadataRecord {
    MetadataRecord::broker_default(HOLD, "true".to_owned())
}

/// Returns the request of a node that is started with the hold. Its disks may come from a backup,
/// so the request also skips schema ids.
pub fn startup_request(image: &Image, now: Timestamp, validate_only: bool) -> Request {
    let set = |key: &str, value| ConfigOperation {
        key: key.to_owned(),
        operation: Operation::Set,
        value: Some(value),
    };
    let skip = schema_ids::after_rollback(schema_ids::skipped(image), now);
    let operations = vec![set(HOLD, "true".to_owned()), set(ID_SKIP, skip.to_string())];
    Request::AlterConfigs {
        resources: vec![(ConfigResource::ALL_BROKERS, operations)],
        replace: false,
        validate_only,
    }
}

/// Whether a change only sets or lifts the hold.
pub fn is_change(resource: &ConfigResource, operations: &[ConfigOperation]) -> bool {
    *resource == ConfigResource::ALL_BROKERS
        && operations
            .iter()
            .all(|it| [HOLD, ID_SKIP].contains(&&*it.key))
}

/// A reason to keep the hold. Brokers report each as a `decision-needed` problem with its own subject.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Finding {
    Unchecked,
    /// It has its own subject, because the table shows only one message for each.
    UnlistedStore,
    Retention,
    Compaction,
    SourceDeletion,
    /// The source may have deleted records since the last fetch, as while the topic is paused.
    Mirrored,
    StrayRecords,
    UnknownObjects,
    /// Deleted topics that only the hold keeps. Outdated metadata can lack their restoration.
    ExpiredTopics,
    /// The other deleted topics that can be restored.
    DeletedTopics,
}

impl Finding {
    /// The findings that list every topic of a kind, whether or not it would lose records. They are
    /// only notices, because they need not be settled.
    pub const NOTICES: [Finding; 3] = [
        Finding::Compaction,
        Finding::Mirrored,
        Finding::DeletedTopics,
    ];

    /// The deletions that follow from the settings of a topic.
    pub const OF_TOPIC_SETTINGS: [Finding; 5] = [
        Finding::Retention,
        Finding::Compaction,
        Finding::SourceDeletion,
        Finding::Mirrored,
        Finding::DeletedTopics,
    ];

    /// Returns the subject of the problem. Earlier releases send and expect the same words.
    pub fn subject(self) -> &'static str {
        match self {
            Finding::Unchecked => "unchecked",
            Finding::UnlistedStore => "listing",
            Finding::Retention => "retention",
            Finding::Compaction => "compaction",
            Finding::SourceDeletion => "mirror",
            Finding::Mirrored => "source",
            Finding::StrayRecords => "strays",
            Finding::UnknownObjects => "objects",
            Finding::ExpiredTopics => "expired",
            Finding::DeletedTopics => "deleted",
        }
    }

    /// Whether a problem reports this finding.
    pub fn is_reported_by(self, problem: &Problem) -> bool {
        problem.is(Kind::DecisionNeeded) && problem.subject == self.subject()
    }
}
