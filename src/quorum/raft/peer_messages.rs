//! The wire format of Raft requests and responses: a version, a kind, the fields and a CRC-32C.
//!
//! These types are separate from openraft's, so that openraft can change while nodes of two
//! releases communicate. Entries, votes and memberships use their stored encoding. A new field
//! needs a new message version, sent only to nodes that support it; a new request needs a new kind.
//! Invariant: invalid input returns a descriptive error and allocates no more than its own length.

use serde::{Deserialize, Serialize};

use super::stored::{SnapshotHead, StoredEntry, StoredLogId, StoredVote};
use milena_wire::codec::{CodecError, decode, digest, encode};

/// The maximum message size: a proposal can have 64 MiB, and smaller entries can accompany it.
pub const PEER_MESSAGE_BYTES_MAX: usize = 80 << 20;

/// The version of all current messages.
const VERSION: u8 = 1;

/// The bytes of a message other than its fields.
const FRAMING_BYTES: usize = 2 + CHECKSUM_BYTES;
const CHECKSUM_BYTES: usize = 4;

fn checksum(bytes: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let [a, b, c, d, ..] = digest(bytes).to_le_bytes();
    [a, b, c, d]
}

/// Why a message cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum UnreadableMessage {
    #[error("Raft message has an invalid length of {0} bytes")]
    Length(usize),
    #[error("Raft message has an invalid checksum")]
    Checksum,
    /// The message comes from a newer release.
    #[error(
        "Raft message has unknown kind {kind}, version {version}; the sender runs a newer release"
    )]
    Unknown { kind: u8, version: u8 },
    #[error("malformed Raft message of kind {kind}: {error}")]
    Damaged { kind: u8, error: CodecError },
}

macro_rules! messages {
    (
        $(#[$outer:meta])* $name:ident
        $($(#[$inner:meta])* $number:literal $kind:ident($fields:ty))*
    ) => {
        $(#[$outer])*
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub(super) enum $name {
            $($(#[$inner])* $kind($fields),)*
        }

        impl $name {
            pub(super) fn write(&self) -> Result<Vec<u8>, CodecError> {
                let (kind, fields) = match self {
                    $($name::$kind(fields) => ($number, encode(fields)?),)*
                };
                let mut bytes = Vec::with_capacity(fields.len().saturating_add(FRAMING_BYTES));
                bytes.extend([VERSION, kind]);
                bytes.extend(fields);
                bytes.extend(checksum(&bytes));
                Ok(bytes)
            }

            pub(super) fn read(bytes: &[u8]) -> Result<$name, UnreadableMessage> {
                let length = || UnreadableMessage::Length(bytes.len());
                if bytes.len() > PEER_MESSAGE_BYTES_MAX {
                    return Err(length());
                }
                let (message, sum) = bytes.split_last_chunk().ok_or_else(length)?;
                let [version, kind, fields @ ..] = message else {
                    return Err(length());
                };
                if *sum != checksum(message) {
                    return Err(UnreadableMessage::Checksum);
                }
                let version = *version;
                let kind = *kind;
                let damaged = |error| UnreadableMessage::Damaged { kind, error };
                match (version, kind) {
                    $((VERSION, $number) => decode(fields).map($name::$kind).map_err(damaged),)*
                    _ => Err(UnreadableMessage::Unknown { kind, version }),
                }
            }
        }
    };
}

messages! {
    /// A Raft request.
    PeerRequest
    /// AppendEntries; without entries, a heartbeat.
    1 Append(Append)
    /// Tests whether a vote would be granted, without starting an election.
    2 PreVote(Candidacy)
    /// RequestVote.
    3 Vote(Candidacy)
    /// A part of a snapshot.
    4 Snapshot(SnapshotPart)
    /// Transfers the leadership to the named voter.
    5 Transfer(Transfer)
    /// Admits a node with an empty log, after the leader has made it a learner.
    6 Admit(Incarnation)
}

messages! {
    /// The response to a [`PeerRequest`].
    PeerResponse
    /// The response to `Append`.
    1 Appended(Appended)
    /// The response to `Vote` and `PreVote`.
    2 Voted(Voted)
    /// The response to `Snapshot`, with the receiver's vote.
    3 SnapshotTaken(StoredVote)
    /// The response to `Transfer` and `Admit`.
    4 Done(())
    /// The request was ignored: this node has lost its log and waits to be admitted.
    5 Emptied(Incarnation)
    /// The request was rejected, with a human-readable reason.
    6 Refused(String)
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Append {
    pub(super) leader: StoredVote,
    /// The entry before the first one in `entries`.
    pub(super) previous: Option<StoredLogId>,
    pub(super) entries: Vec<StoredEntry>,
    pub(super) committed: Option<StoredLogId>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Candidacy {
    pub(super) vote: StoredVote,
    pub(super) last: Option<StoredLogId>,
    /// Whether the leader requested this election to transfer its leadership.
    pub(super) is_transfer: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SnapshotPart {
    pub(super) leader: StoredVote,
    pub(super) head: SnapshotHead,
    /// The length of the whole snapshot.
    pub(super) length: u64,
    /// The offset of `bytes` within the snapshot.
    pub(super) position: u64,
    pub(super) bytes: Vec<u8>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Transfer {
    pub(super) leader: StoredVote,
    pub(super) to: u64,
    pub(super) last: Option<StoredLogId>,
}

/// Identifies one start of a node with an empty log. An `Admit` for an earlier start is ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Incarnation(pub(super) u64);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Appended {
    All,
    /// Only the entries up to this one were appended. No release sends this.
    UpTo(Option<StoredLogId>),
    /// The follower's log does not contain the `previous` entry.
    Conflict,
    /// The follower has a higher vote.
    HigherVote(StoredVote),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Voted {
    pub(super) vote: StoredVote,
    pub(super) is_granted: bool,
    pub(super) last: Option<StoredLogId>,
}

#[cfg(test)]
mod tests;
