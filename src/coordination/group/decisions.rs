//! What a group decided about its members, kept for people who ask why it rebalanced.
//!
//! Both protocols note a [`Decision`] where they make it; [`super::Group`] puts the time to it. Text is made by
//! [`super::explaining`] alone. Invariant: a decision holds names that are there anyway, or a few bytes of
//! them, whatever clients call themselves.

use std::fmt::{self, Display};
use std::sync::Arc;
use std::time::Duration;

use crate::messages::{Client, GroupError};
use milena_wire::model::{Lasting, beginning, shown};

/// The longest name that is kept as it is.
const NAME_BYTES_MAX: usize = 200;
/// How many members of a generation are named.
const NAMED_MAX: usize = 4;
/// The letters of a UUID, which classic members have at the end of their ids.
const UUID_LETTERS: usize = 36;
/// How many random letters tell one member from another.
const TELLING_LETTERS: usize = 8;

/// A member, as it is remembered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Who {
    id: Arc<str>,
    client: Client,
}

impl Who {
    pub(super) fn new(id: &Arc<str>, client: &Client) -> Who {
        Who {
            id: kept(id),
            client: Client {
                id: kept(&client.id),
                host: kept(&client.host),
            },
        }
    }

    /// One of whom nothing is known but its id.
    pub(super) fn unknown(id: &Arc<str>) -> Who {
        let nothing = Client {
            id: Arc::default(),
            host: Arc::default(),
        };
        Who::new(id, &nothing)
    }

    pub(super) fn is(&self, id: &str) -> bool {
        *self.id == *id
    }

    fn host(&self) -> &str {
        self.client.host.trim_start_matches('/')
    }
}

/// A text that a client chose, or the beginning of a long one.
fn kept(text: &Arc<str>) -> Arc<str> {
    match text.len() <= NAME_BYTES_MAX {
        true => Arc::clone(text),
        false => Arc::from(beginning(text, NAME_BYTES_MAX)),
    }
}

/// The client, or the static member, and the beginning of what is random in the member's id.
impl Display for Who {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = &*self.id;
        let random = id.len().checked_sub(UUID_LETTERS + 1);
        let classic = random.and_then(|at| id.split_at_checked(at));
        let classic =
            classic.filter(|(_, uuid)| uuid.starts_with('-') && uuid.as_bytes()[9] == b'-');
        let (name, random) =
            classic.map_or((&*self.client.id, id), |(name, uuid)| (name, &uuid[1..]));
        let random = beginning(random, TELLING_LETTERS);
        match (name, random) {
            ("", "") => f.write_str("somebody"),
            (name, "") | ("", name) => write!(f, "{}", shown(name)),
            (name, random) => write!(f, "{}-{}", shown(name), shown(random)),
        }
    }
}

/// Some members, and how many there are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Members {
    named: Box<[Who]>,
    count: usize,
}

impl Members {
    pub(super) fn of(members: impl ExactSizeIterator<Item = Who>) -> Members {
        Members {
            count: members.len(),
            named: members.take(NAMED_MAX).collect(),
        }
    }

    /// Who, without their number.
    pub(super) fn names(&self) -> Names<'_> {
        Names(self)
    }
}

/// How many, and who; with the alternate flag also where from.
impl Display for Members {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ending = if self.count == 1 { "" } else { "s" };
        write!(f, "{} member{ending}: ", self.count)?;
        self.names().fmt(f)
    }
}

/// See [`Members::names`].
pub(super) struct Names<'a>(&'a Members);

impl Display for Names<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Names(members) = self;
        for (place, who) in members.named.iter().enumerate() {
            let before = if place == 0 { "" } else { ", " };
            write!(f, "{before}{who}")?;
            if f.alternate() && !who.host().is_empty() {
                write!(f, " ({})", shown(who.host()))?;
            }
        }
        match members.count - members.named.len() {
            0 => Ok(()),
            more => write!(f, " and {more} more"),
        }
    }
}

/// What a member did not do in time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Late {
    /// Send a heartbeat.
    Heartbeat,
    /// Join again.
    Join,
    /// Ask for its assignment.
    Sync,
    /// Give up partitions that others are to have.
    Revoke,
}

/// See the module.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Decision {
    /// A new member.
    Joined(Who),
    /// A static member is another client now; the one before is fenced.
    Replaced(Who),
    /// A member left, or was removed, with the reason its client gave.
    Left(Who, Option<Arc<str>>),
    /// A static member left and will be back.
    Away(Who),
    /// A member is out, because it did not do something for so long.
    Out(Who, Late, Duration),
    /// A member subscribes to other topics.
    Subscribed(Who),
    /// A member calls for a new assignment, with the reason its client gave.
    AskedForRebalance(Who, Option<Arc<str>>),
    /// Topics that are subscribed to came, went or grew.
    TopicsChanged,
    /// A member that subscribes by a pattern gained or lost Describe permission on a matching topic.
    PermissionsChanged(Who),
    /// All have joined.
    Generation(i32, Members),
    /// A new target assignment of the consumer protocol.
    Epoch(i32, Members),
    /// A request was refused, so many times.
    Refused(Who, Asked, &'static str, u32),
    /// The log did not take what was decided last.
    NotStored,
    /// Members of the consumer protocol came.
    BecameConsumer,
    /// The last member of the consumer protocol went.
    BecameClassic,
}

/// What was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Asked {
    Join,
    Commit,
}

impl Decision {
    /// One with the reason that a client gave (KIP-800).
    pub(super) fn left(who: Who, reason: Option<&Arc<str>>) -> Decision {
        Decision::Left(who, reason.filter(|reason| !reason.is_empty()).map(kept))
    }

    /// The same of a member that joins again.
    pub(super) fn asked_for_rebalance(who: Who, reason: Option<&Arc<str>>) -> Decision {
        let reason = reason.filter(|reason| !reason.is_empty()).map(kept);
        Decision::AskedForRebalance(who, reason)
    }

    /// Of whom it speaks.
    pub(super) fn who(&self) -> Option<&Who> {
        match self {
            Decision::Joined(who)
            | Decision::Replaced(who)
            | Decision::Left(who, _)
            | Decision::Away(who)
            | Decision::Out(who, ..)
            | Decision::Subscribed(who)
            | Decision::PermissionsChanged(who)
            | Decision::AskedForRebalance(who, _)
            | Decision::Refused(who, ..) => Some(who),
            Decision::TopicsChanged
            | Decision::Generation(..)
            | Decision::Epoch(..)
            | Decision::NotStored
            | Decision::BecameConsumer
            | Decision::BecameClassic => None,
        }
    }
}

impl Display for Decision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Decision::Joined(who) => write!(f, "{who} joined from {}", shown(who.host())),
            Decision::Replaced(who) => write!(
                f,
                "{who} came from {} and took the place of the client that had its group.instance.id; that one is fenced",
                shown(who.host())
            ),
            Decision::Left(who, reason) => {
                write!(f, "{who} left")?;
                write_reason(f, reason.as_deref())
            }
            Decision::Away(who) => {
                write!(f, "{who} went away for a while, and keeps its partitions")
            }
            Decision::Out(who, late, time) => write_out(f, who, *late, *time),
            Decision::Subscribed(who) => write!(f, "{who} changed its subscription"),
            Decision::AskedForRebalance(who, reason) => {
                write!(f, "{who} asked for a new assignment")?;
                write_reason(f, reason.as_deref())
            }
            Decision::PermissionsChanged(who) => write!(f, "the topics that {who} may describe changed"),
            Decision::TopicsChanged => {
                f.write_str("topics that the group reads were created, deleted, or got partitions")
            }
            Decision::Generation(generation, Members { count: 0, .. }) => {
                write!(f, "generation {generation} has no members")
            }
            Decision::Generation(generation, members) => {
                write!(f, "generation {generation} began with {members}")
            }
            Decision::Epoch(epoch, members) => {
                write!(f, "epoch {epoch} assigns the partitions to {members}")
            }
            Decision::Refused(who, asked, why, times) => {
                let asked = match asked {
                    Asked::Join => "a join",
                    Asked::Commit => "an offset commit",
                };
                write!(f, "{asked} of {who} was refused: {why}")?;
                match times {
                    1 => Ok(()),
                    times => write!(f, " ({times} times)"),
                }
            }
            Decision::NotStored => f.write_str(
                "__consumer_offsets did not take a commit, or a change of members, and so it was not made",
            ),
            Decision::BecameConsumer => {
                f.write_str("the group goes on with the newer protocol (group.protocol=consumer)")
            }
            Decision::BecameClassic => {
                f.write_str("the group goes on with the classic protocol: the last member of the newer one is gone")
            }
        }
    }
}

fn write_out(f: &mut fmt::Formatter<'_>, who: &Who, late: Late, time: Duration) -> fmt::Result {
    let time = Lasting(i64::try_from(time.as_millis()).unwrap_or(i64::MAX));
    match late {
        Late::Heartbeat => write!(
            f,
            "{who} ({}) is out: it was silent for its session timeout of {time}",
            shown(who.host())
        ),
        Late::Join => write!(
            f,
            "{who} is out: it did not join again within {time} (max.poll.interval.ms)"
        ),
        Late::Sync => write!(
            f,
            "{who} is out: it did not ask for its assignment within {time}"
        ),
        Late::Revoke => write!(
            f,
            "{who} is out: it did not give up partitions within {time} (max.poll.interval.ms)"
        ),
    }
}

fn write_reason(f: &mut fmt::Formatter<'_>, reason: Option<&str>) -> fmt::Result {
    match reason {
        None => Ok(()),
        Some(reason) => write!(f, ": {}", shown(reason)),
    }
}

/// Why a member was refused, if that is worth remembering: what ends in a moment is not.
pub(super) fn why_refused(asked: Asked, error: &GroupError) -> Option<&'static str> {
    Some(match (asked, error) {
        (Asked::Commit, GroupError::UnknownMemberId) => "it is no member any more",
        (Asked::Commit, GroupError::IllegalGeneration) => {
            "it speaks of a generation that is over, for the group rebalanced without it"
        }
        (Asked::Commit, GroupError::RebalanceInProgress) => {
            "the group has rebalanced, and it has to ask for its assignment first"
        }
        (Asked::Commit, GroupError::StaleMemberEpoch) => "its member epoch is over",
        (_, GroupError::FencedInstanceId | GroupError::UnreleasedInstanceId) => {
            "another client has its group.instance.id"
        }
        (Asked::Join, GroupError::GroupMaxSizeReached) => {
            "the group has as many members as group.max.size allows"
        }
        (Asked::Join, GroupError::InconsistentGroupProtocol) => {
            "none of its assignors is one that all members have"
        }
        (Asked::Join, GroupError::InvalidSessionTimeout) => {
            "its session.timeout.ms is not between group.min. and group.max.session.timeout.ms"
        }
        (Asked::Join, GroupError::UnsupportedAssignor(_)) => {
            "its group.remote.assignor is not in group.consumer.assignors"
        }
        (Asked::Join, GroupError::InvalidRegularExpression(_)) => {
            "the regular expression it subscribes by is invalid"
        }
        (Asked::Join, GroupError::FencedMemberEpoch(_)) => {
            "its member epoch is not the one it was told, so that it has to begin anew"
        }
        _ => return None,
    })
}
