//! Decides whether a broker may delete something now.
//!
//! Every component that deletes by itself calls [`decide`], and so does the review of the hold on
//! deletion. Invariant: only [`decide`] creates a [`Permit`]. Truncation and stray directories depend
//! on other evidence, and are not decided here.

use milena_wire::model::Timestamp;

/// The reason for a deletion, with the facts that only its component knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// `retention.bytes`, of a local or a tiered log.
    Size { leads: bool },
    /// `retention.ms`, of a local or a tiered log.
    Age { leads: bool },
    Compaction {
        /// Whether the topic is one of the coordinators' internal topics.
        is_internal: bool,
        has_unchecked_gaps: bool,
    },
    /// The source of a mirror has deleted the records.
    SourceStart { is_protected: bool },
    /// `offsets.retention.minutes`.
    GroupOffsets,
    /// The expiry of the records that truncations have saved.
    TruncatedRecords,
    /// `milena.deleted.retention.ms`.
    DeletedTopics,
    /// The copies of deleted topics, on a disk that is about to be full.
    DeletedTopicSpace,
    /// A copy that is not needed: that of a repaired replica, or that of a truncation while
    /// `milena.truncated.retention.ms` is 0.
    SpareCopy,
    /// Objects that neither the metadata nor a manifest needs, and old backups.
    RemoteObjects,
    /// The local retention of segments that are in the object store.
    UploadedSegments,
    /// The expiry of producers, transactional ids and delegation tokens.
    IdleState,
    /// DeleteRecords, which its handler has authorized.
    Request,
    /// The leader or the metadata has a higher log start offset, so the deletion has been decided.
    DecidedStart,
}

/// The facts that apply to all deletions of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeFacts {
    pub is_held: bool,
    /// Whether other brokers have confirmed the wall clock, and it has not jumped since.
    pub is_clock_confirmed: bool,
    pub wall: Timestamp,
}

impl NodeFacts {
    /// Returns the facts that will apply once the hold is lifted and the clock is confirmed.
    pub fn after_hold(self) -> NodeFacts {
        NodeFacts {
            is_held: false,
            is_clock_confirmed: true,
            ..self
        }
    }
}

/// The permission to delete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Permit {
    cause: Cause,
    time: Timestamp,
}

impl Permit {
    pub fn cause(self) -> Cause {
        self.cause
    }

    /// The time of the decision. It is confirmed if the cause depends on an age.
    pub fn time(self) -> Timestamp {
        self.time
    }
}

/// What a deletion waits for. If there are several, the first of these is reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Wait {
    /// Followers delete only what their leader has deleted.
    Leadership,
    /// The topic has `milena.deletion.protection`.
    Protection,
    /// The metadata may be outdated.
    Hold,
    /// A clock that is ahead would expire new data.
    Clock,
    /// Merging segments would hide that one of them is lost.
    GapCheck,
}

/// Returns a permit for a deletion, or what it must wait for.
pub fn decide(cause: Cause, node: NodeFacts) -> Result<Permit, Wait> {
    let hold = node.is_held.then_some(Wait::Hold);
    let clock = (!node.is_clock_confirmed).then_some(Wait::Clock);
    let leadership = |leads: bool| (!leads).then_some(Wait::Leadership);
    let wait = match cause {
        Cause::Size { leads } => leadership(leads).or(hold),
        Cause::Age { leads } => leadership(leads).or(hold).or(clock),
        // Internal topics grow quickly, and their policy cannot be outdated. Tombstones and markers
        // expire by age in every topic.
        Cause::Compaction {
            is_internal,
            has_unchecked_gaps,
        } => (hold.filter(|_| !is_internal))
            .or(clock)
            .or(has_unchecked_gaps.then_some(Wait::GapCheck)),
        Cause::SourceStart { is_protected } => is_protected.then_some(Wait::Protection).or(hold),
        Cause::GroupOffsets
        | Cause::TruncatedRecords
        | Cause::DeletedTopics
        | Cause::RemoteObjects => hold.or(clock),
        Cause::SpareCopy => hold,
        Cause::IdleState => clock,
        Cause::UploadedSegments
        | Cause::DeletedTopicSpace
        | Cause::Request
        | Cause::DecidedStart => None,
    };
    let time = node.wall;
    wait.map_or(Ok(Permit { cause, time }), Err)
}

/// Whether the hold is all that keeps a deletion from starting, apart from a clock that is in doubt.
pub fn starts_after_hold(cause: Cause, node: NodeFacts) -> bool {
    decide(cause, node) == Err(Wait::Hold) && decide(cause, node.after_hold()).is_ok()
}

#[cfg(test)]
mod tests;
