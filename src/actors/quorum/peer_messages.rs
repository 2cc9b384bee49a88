//! What voters ask each other and answer, as bytes: a version and a kind, the fields, a CRC-32C.
//!
//! Apart from openraft's types and from those in memory, so that both can change while nodes of two
//! releases talk to each other. Entries, votes and members are written as they are stored. Whoever
//! adds a field writes the message as the next version, and only to nodes that know it; a new question
//! is a new kind. Invariant: bytes that are no message are an error that names them, and allocate
//! nothing beyond their own length.

use serde::{Deserialize, Serialize};

use super::stored::{SnapshotHead, StoredEntry, StoredLogId, StoredVote};
use milena_storage::quorum_log::codec::{CodecError, decode, digest, encode};

/// No message is longer: a proposal may have 64 MiB, and smaller entries go with it.
pub const PEER_MESSAGE_BYTES_MAX: usize = 80 << 20;

/// The version of every message there is.
const VERSION: u8 = 1;

/// Bytes that are no field.
const AROUND_FIELDS: usize = 2 + CHECKSUM_BYTES;
const CHECKSUM_BYTES: usize = 4;

fn checksum(bytes: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let [a, b, c, d, ..] = digest(bytes).to_le_bytes();
    [a, b, c, d]
}

/// Why bytes are no message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum UnreadableMessage {
    #[error("a message between voters has {0} bytes")]
    Length(usize),
    #[error("a message between voters was garbled on its way")]
    Garbled,
    /// A later broker wrote it.
    #[error(
        "a message between voters is of kind {kind}, version {version}, which this broker does not \
         know: it comes from a newer one"
    )]
    Unknown { kind: u8, version: u8 },
    #[error("a message between voters, kind {kind}: {error}")]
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
                let mut bytes = Vec::with_capacity(fields.len().saturating_add(AROUND_FIELDS));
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
                    return Err(UnreadableMessage::Garbled);
                }
                let (version, kind) = (*version, *kind);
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
    /// A question of one voter to another.
    PeerRequest
    /// Entries to append, or none, as a sign of life.
    1 Append(Append)
    /// Whether a vote would be given, if there was an election.
    2 PreVote(Candidacy)
    /// A candidate asks for a vote.
    3 Vote(Candidacy)
    /// A part of a snapshot.
    4 Snapshot(SnapshotPart)
    /// The leader goes, and names who is to be the next.
    5 Transfer(Transfer)
    /// The leader has made an emptied voter a learner, which may take part again.
    6 Admit(Incarnation)
}

messages! {
    /// The answer to a question.
    PeerResponse
    /// To entries.
    1 Appended(Appended)
    /// To a candidate, also to one that only asks whether.
    2 Voted(Voted)
    /// To a part of a snapshot: the vote of who took it.
    3 SnapshotTaken(StoredVote)
    /// To what needs no other answer.
    4 Done(())
    /// Nothing was done: this node has lost what it had promised, and waits to be admitted.
    5 Emptied(Incarnation)
    /// Nothing was done, for a reason that people can read.
    6 Refused(String)
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Append {
    pub(super) leader: StoredVote,
    /// The entry in front of the first.
    pub(super) previous: Option<StoredLogId>,
    pub(super) entries: Vec<StoredEntry>,
    pub(super) committed: Option<StoredLogId>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Candidacy {
    pub(super) vote: StoredVote,
    pub(super) last: Option<StoredLogId>,
    /// The leader itself asked for this election.
    pub(super) is_transfer: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SnapshotPart {
    pub(super) leader: StoredVote,
    pub(super) head: SnapshotHead,
    /// Of all parts together.
    pub(super) length: u64,
    /// Where the bytes belong.
    pub(super) position: u64,
    pub(super) bytes: Vec<u8>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Transfer {
    pub(super) leader: StoredVote,
    pub(super) to: u64,
    pub(super) last: Option<StoredLogId>,
}

/// One start of a node that found its log empty: what was said to an earlier one does not count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Incarnation(pub(super) u64);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Appended {
    All,
    /// Up to this entry.
    UpTo(Option<StoredLogId>),
    /// The entry in front of the first is another one here.
    Conflict,
    /// A later vote was given.
    HigherVote(StoredVote),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Voted {
    pub(super) vote: StoredVote,
    pub(super) is_granted: bool,
    pub(super) last: Option<StoredLogId>,
}

#[cfg(test)]
#[path = "peer_messages_tests.rs"]
mod tests;
