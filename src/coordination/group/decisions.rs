//! The membership events that `milena why group` reports, and their text.
//!
//! Both protocols emit a [`Decision`] where they make it, and [`super::Group`] adds the timestamp.
//! Text is formatted only on request, by [`super::history`]. Invariant: the size of a decision
//! is bounded, because client-supplied strings are shared with the member or truncated.

use std::fmt::{self, Display};
use std::sync::Arc;
use std::time::Duration;

use crate::member::Client;
use crate::messages::GroupError;
use milena_wire::model::{ErrorCode, ShortDuration, shown, truncate_utf8};

/// Longer client-supplied strings are truncated.
const NAME_BYTES_MAX: usize = 200;
/// The maximum number of members that a sentence lists.
const NAMED_MAX: usize = 4;
/// The length of the UUID at the end of a classic member id.
const UUID_CHARS: usize = 36;
/// How many characters of the random part of a member id are shown.
const ID_PREFIX_CHARS: usize = 8;

/// Identifies a member in the history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct MemberLabel {
    id: Arc<str>,
    client: Client,
}

impl MemberLabel {
    pub(super) fn new(id: &Arc<str>, client: &Client) -> MemberLabel {
        MemberLabel {
            id: truncated(id),
            client: Client {
                id: truncated(&client.id),
                host: truncated(&client.host),
            },
        }
    }

    /// A member whose client is unknown.
    pub(super) fn unknown(id: &Arc<str>) -> MemberLabel {
        let nothing = Client {
            id: Arc::default(),
            host: Arc::default(),
        };
        MemberLabel::new(id, &nothing)
    }

    pub(super) fn is(&self, id: &str) -> bool {
        *self.id == *id
    }

    fn host(&self) -> &str {
        self.client.host.trim_start_matches('/')
    }
}

/// Truncates a client-supplied string to [`NAME_BYTES_MAX`].
fn truncated(text: &Arc<str>) -> Arc<str> {
    if text.len() <= NAME_BYTES_MAX {
        Arc::clone(text)
    } else {
        Arc::from(truncate_utf8(text, NAME_BYTES_MAX))
    }
}

/// Shows the client id or instance id, followed by a prefix of the random part of the member id.
impl Display for MemberLabel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = &*self.id;
        let classic = id
            .len()
            .checked_sub(UUID_CHARS + 1)
            .and_then(|at| id.split_at_checked(at))
            .filter(|(_, uuid)| uuid.starts_with('-') && uuid.as_bytes()[9] == b'-');
        let (name, random) =
            classic.map_or((&*self.client.id, id), |(name, uuid)| (name, &uuid[1..]));
        let random = truncate_utf8(random, ID_PREFIX_CHARS);
        match (name, random) {
            ("", "") => f.write_str("an unknown client"),
            (name, "") | ("", name) => write!(f, "{}", shown(name)),
            (name, random) => write!(f, "{}-{}", shown(name), shown(random)),
        }
    }
}

/// The first few members of a set, and the size of the set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct MemberList {
    named: Box<[MemberLabel]>,
    count: usize,
}

impl MemberList {
    pub(super) fn of(members: impl ExactSizeIterator<Item = MemberLabel>) -> MemberList {
        MemberList {
            count: members.len(),
            named: members.take(NAMED_MAX).collect(),
        }
    }

    /// Displays the names without the count.
    pub(super) fn names(&self) -> Names<'_> {
        Names(self)
    }
}

/// Shows the count and the names. The alternate flag (`{:#}`) adds each member's host.
impl Display for MemberList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: ", counted(self.count, "member"))?;
        self.names().fmt(f)
    }
}

/// See [`MemberList::names`].
pub(super) struct Names<'a>(&'a MemberList);

impl Display for Names<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Names(members) = self;
        for (place, label) in members.named.iter().enumerate() {
            let before = if place == 0 { "" } else { ", " };
            write!(f, "{before}{label}")?;
            if f.alternate() && !label.host().is_empty() {
                write!(f, " ({})", shown(label.host()))?;
            }
        }
        match members.count - members.named.len() {
            0 => Ok(()),
            more => write!(f, " and {more} more"),
        }
    }
}

/// The timeout that a member exceeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TimeoutKind {
    /// The session timeout.
    Heartbeat,
    /// The rebalance timeout, waiting for JoinGroup.
    Join,
    /// The rebalance timeout, waiting for SyncGroup.
    Sync,
    /// The rebalance timeout, waiting for partitions to be revoked.
    Revoke,
}

/// An entry of a group's history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Decision {
    /// A new member joined.
    Joined(MemberLabel),
    /// A new client replaced a static member and fenced the previous one.
    Replaced(MemberLabel),
    /// A member left, or was removed, with the reason its client gave.
    Left(MemberLabel, Option<Arc<str>>),
    /// A static member left temporarily.
    LeftTemporarily(MemberLabel),
    /// A member was removed because it exceeded a timeout of the given length.
    TimedOut(MemberLabel, TimeoutKind, Duration),
    /// A member changed its subscription.
    Subscribed(MemberLabel),
    /// A member triggered a rebalance, with the reason its client gave.
    RequestedRebalance(MemberLabel, Option<Arc<str>>),
    /// Subscribed topics were created, deleted or expanded.
    TopicsChanged,
    /// A member that subscribes by a pattern gained or lost Describe permission on a matching
    /// topic.
    PermissionsChanged(MemberLabel),
    /// A join phase completed and started this generation.
    Generation(i32, MemberList),
    /// A new target assignment of the consumer protocol.
    Epoch(i32, MemberList),
    /// A new target assignment of a streams group.
    TasksAssigned(i32, MemberList),
    /// The topics of a streams group's topology are missing or incorrectly partitioned.
    NotReady(Arc<str>),
    /// The settings for standby tasks changed.
    StandbysReconfigured,
    /// A member asked all members of its streams group to shut down.
    RequestedShutdown(MemberLabel),
    /// A request was rejected: the reason and the number of occurrences.
    Rejected(MemberLabel, RequestKind, &'static str, u32),
    /// The start offsets of this many partitions of a share group were reset.
    OffsetsAltered(usize),
    /// The delivery state of this many topics of a share group was deleted.
    OffsetsDeleted(usize),
    /// A request to the share coordinator failed.
    ShareStateFailed(ErrorCode),
    /// The share coordinator has lost the state of this many partitions.
    ShareStateLost(usize),
    /// An append to `__consumer_offsets` failed.
    AppendFailed,
    /// The group was upgraded to the consumer protocol.
    Upgraded,
    /// The group was downgraded to the classic protocol.
    Downgraded,
}

/// The kind of a rejected request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RequestKind {
    Join,
    /// A ShareGroupHeartbeat.
    ShareJoin,
    Commit,
}

impl Decision {
    /// Builds [`Decision::Left`] with the client's reason (KIP-800).
    pub(super) fn left(label: MemberLabel, reason: Option<&Arc<str>>) -> Decision {
        Decision::Left(
            label,
            reason.filter(|reason| !reason.is_empty()).map(truncated),
        )
    }

    /// Builds [`Decision::RequestedRebalance`] with the client's reason (KIP-800).
    pub(super) fn requested_rebalance(label: MemberLabel, reason: Option<&Arc<str>>) -> Decision {
        let reason = reason.filter(|reason| !reason.is_empty()).map(truncated);
        Decision::RequestedRebalance(label, reason)
    }

    /// Builds [`Decision::NotReady`] from the detail of a status.
    pub(super) fn not_ready(detail: &str) -> Decision {
        Decision::NotReady(Arc::from(truncate_utf8(detail, NAME_BYTES_MAX)))
    }

    /// Returns the member that the entry is about.
    pub(super) fn label(&self) -> Option<&MemberLabel> {
        match self {
            Decision::Joined(label)
            | Decision::Replaced(label)
            | Decision::Left(label, _)
            | Decision::LeftTemporarily(label)
            | Decision::TimedOut(label, ..)
            | Decision::Subscribed(label)
            | Decision::RequestedShutdown(label)
            | Decision::PermissionsChanged(label)
            | Decision::RequestedRebalance(label, _)
            | Decision::Rejected(label, ..) => Some(label),
            Decision::TopicsChanged
            | Decision::Generation(..)
            | Decision::Epoch(..)
            | Decision::OffsetsAltered(_)
            | Decision::OffsetsDeleted(_)
            | Decision::ShareStateFailed(_)
            | Decision::ShareStateLost(_)
            | Decision::TasksAssigned(..)
            | Decision::NotReady(_)
            | Decision::StandbysReconfigured
            | Decision::AppendFailed
            | Decision::Upgraded
            | Decision::Downgraded => None,
        }
    }
}

impl Display for Decision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Decision::Joined(label) => write!(f, "{label} joined from {}", shown(label.host())),
            Decision::Replaced(label) => write!(
                f,
                "{label} joined from {} and fenced the previous member with the same group.instance.id",
                shown(label.host())
            ),
            Decision::Left(label, reason) => {
                write!(f, "{label} left")?;
                write_reason(f, reason.as_deref())
            }
            Decision::LeftTemporarily(label) => {
                write!(f, "{label} left temporarily and keeps its partitions (static member)")
            }
            Decision::TimedOut(label, timeout_kind, time) => write_timeout(f, label, *timeout_kind, *time),
            Decision::Subscribed(label) => write!(f, "{label} changed its subscription"),
            Decision::RequestedRebalance(label, reason) => {
                write!(f, "{label} requested a rebalance")?;
                write_reason(f, reason.as_deref())
            }
            Decision::PermissionsChanged(label) => write!(f, "the topics that {label} may describe changed"),
            Decision::TopicsChanged => {
                f.write_str("subscribed topics were created, deleted or got more partitions")
            }
            Decision::Generation(generation, MemberList { count: 0, .. }) => {
                write!(f, "generation {generation} has no members")
            }
            Decision::Generation(generation, members) => {
                write!(f, "generation {generation} began with {members}")
            }
            Decision::Epoch(epoch, members) => {
                write!(f, "epoch {epoch} assigned the partitions to {members}")
            }
            Decision::TasksAssigned(epoch, members) => {
                write!(f, "epoch {epoch} assigned the tasks to {members}")
            }
            Decision::NotReady(detail) => write!(f, "the topology is not ready: {}", shown(detail)),
            Decision::StandbysReconfigured => f.write_str("the settings for standby tasks changed"),
            Decision::RequestedShutdown(label) => write!(f, "{label} asked the application to shut down"),
            Decision::Rejected(label, kind, why, times) => {
                let kind = match kind {
                    RequestKind::Join | RequestKind::ShareJoin => "a join",
                    RequestKind::Commit => "an offset commit",
                };
                write!(f, "{kind} from {label} was rejected: {why}")?;
                match times {
                    1 => Ok(()),
                    times => write!(f, " ({times} times)"),
                }
            }
            Decision::OffsetsAltered(count) => write!(f, "the offsets of {} were reset", counted(*count, "partition")),
            Decision::OffsetsDeleted(count) => write!(f, "the offsets of {} were deleted", counted(*count, "topic")),
            Decision::ShareStateFailed(code) => write!(f, "a request to the share coordinator failed: {code}"),
            Decision::ShareStateLost(count) => write!(
                f,
                "the share coordinator had lost the state of {}; their records are delivered again",
                counted(*count, "partition")
            ),
            Decision::AppendFailed => f.write_str(
                "a write to __consumer_offsets failed, so an offset commit or a membership change was not applied",
            ),
            Decision::Upgraded => {
                f.write_str("the group was upgraded to the consumer protocol (group.protocol=consumer)")
            }
            Decision::Downgraded => {
                f.write_str("the group was downgraded to the classic protocol: its last consumer-protocol member left")
            }
        }
    }
}

/// Returns a number followed by a noun in the matching form.
pub(super) fn counted(count: usize, noun: &str) -> String {
    let ending = if count == 1 { "" } else { "s" };
    format!("{count} {noun}{ending}")
}

fn write_timeout(
    f: &mut fmt::Formatter<'_>,
    label: &MemberLabel,
    timeout_kind: TimeoutKind,
    time: Duration,
) -> fmt::Result {
    let time = ShortDuration(i64::try_from(time.as_millis()).unwrap_or(i64::MAX));
    match timeout_kind {
        TimeoutKind::Heartbeat => write!(
            f,
            "{label} ({}) was removed: no heartbeat within its session timeout of {time}",
            shown(label.host())
        ),
        TimeoutKind::Join => write!(
            f,
            "{label} was removed: it did not rejoin within {time} (max.poll.interval.ms)"
        ),
        TimeoutKind::Sync => write!(
            f,
            "{label} was removed: it did not send SyncGroup within {time}"
        ),
        TimeoutKind::Revoke => write!(
            f,
            "{label} was removed: it did not revoke its partitions within {time} (max.poll.interval.ms)"
        ),
    }
}

fn write_reason(f: &mut fmt::Formatter<'_>, reason: Option<&str>) -> fmt::Result {
    match reason {
        None => Ok(()),
        Some(reason) => write!(f, ": {}", shown(reason)),
    }
}

/// Returns the reason to record for a rejected request. Transient errors are not recorded.
pub(super) fn rejection_reason(kind: RequestKind, error: &GroupError) -> Option<&'static str> {
    Some(match (kind, error) {
        (RequestKind::Commit, GroupError::UnknownMemberId) => "it is no longer a member",
        (RequestKind::Commit, GroupError::IllegalGeneration) => {
            "its generation is stale because the group rebalanced without it"
        }
        (RequestKind::Commit, GroupError::RebalanceInProgress) => {
            "the group is rebalancing and the member does not have its new assignment yet"
        }
        (RequestKind::Commit, GroupError::StaleMemberEpoch) => "its member epoch is stale",
        (_, GroupError::FencedInstanceId | GroupError::UnreleasedInstanceId) => {
            "another member uses the same group.instance.id"
        }
        (RequestKind::Join, GroupError::GroupMaxSizeReached) => {
            "the group has reached group.max.size"
        }
        (RequestKind::ShareJoin, GroupError::GroupMaxSizeReached) => {
            "the group has reached group.share.max.size"
        }
        (RequestKind::Join, GroupError::InconsistentGroupProtocol) => {
            "none of its assignors is supported by all members"
        }
        (RequestKind::Join, GroupError::InvalidSessionTimeout) => {
            "its session.timeout.ms is not between group.min.session.timeout.ms and group.max.session.timeout.ms"
        }
        (RequestKind::Join, GroupError::UnsupportedAssignor(_)) => {
            "its group.remote.assignor is not in group.consumer.assignors"
        }
        (RequestKind::Join, GroupError::InvalidRegularExpression(_)) => {
            "its subscription regex is invalid"
        }
        (RequestKind::Join, GroupError::InvalidTopology(_)) => "its topology is invalid",
        (RequestKind::Join, GroupError::TopologyChanged) => {
            "its topology differs from the group's; use a new application.id, or delete the group"
        }
        (RequestKind::Join | RequestKind::ShareJoin, GroupError::FencedMemberEpoch(_)) => {
            "its member epoch is fenced, so it must give up its partitions and rejoin"
        }
        _ => return None,
    })
}
