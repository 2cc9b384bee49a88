//! The envelope of requests between nodes: the request kind, the sender and recipient, and the
//! payload. It is carried in a Milena-specific request on the controller listener
//! (`api::controller_listener`).
//!
//! Raft and controller payloads have their own versions; any other change needs a new version of
//! the request. Invariant: every valid request identifies its sender and its intended recipient.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use milena_storage::quorum_log::codec::{CodecError, decode, encode};
use milena_wire::model::{BrokerId, ClusterId, Uuid};

/// The kind of a request between nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Question {
    /// Returns the node's [`Introduction`].
    Introduce,
    /// A Raft request (`actors::quorum`).
    Vote,
    /// A controller request (`controller_messages`).
    Change,
    /// Returns a `QuorumDescription`.
    Describe,
    /// Like [`Question::Change`], for heartbeats, which the controller parks.
    Heartbeat,
    /// A membership change (`ChangeMember`).
    Members,
    /// An observer's long poll, which returns the next Raft request for it.
    Fetch,
}

impl Question {
    /// All kinds, indexed by their number on the wire.
    const ALL: [Question; 7] = [
        Question::Introduce,
        Question::Vote,
        Question::Change,
        Question::Describe,
        Question::Heartbeat,
        Question::Members,
        Question::Fetch,
    ];
}

/// The sender and the intended recipient of a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Sender {
    /// The sender's cluster, once it has joined one.
    pub(super) cluster: Option<ClusterId>,
    pub(super) node: BrokerId,
    /// Identifies this start of the sender's process.
    pub(super) run: Uuid,
    /// The intended recipient; `None` accepts any node at the address.
    pub(super) to: Option<BrokerId>,
    /// The sender's controller listener; empty if it has none.
    pub(super) address: String,
}

/// A node's identity and its knowledge of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Introduction {
    pub(super) node: BrokerId,
    /// The node's cluster, once it has joined one.
    pub(super) cluster: Option<ClusterId>,
    /// Identifies this start of the node's process.
    pub(super) run: Uuid,
    /// Whether the cluster was initialized before the requesting incarnation appeared; `None` if
    /// not known yet.
    pub(super) has_begun: Option<bool>,
    /// The initial voters with which it would create a cluster; `None` if not known yet.
    pub(super) founders: Option<BTreeSet<BrokerId>>,
    /// The quorum's leader, if known.
    pub(super) leader: Option<BrokerId>,
    /// The addresses of the quorum's members.
    pub(super) addresses: BTreeMap<BrokerId, String>,
}

/// Encodes the header that precedes a request's payload.
pub(super) fn write_head(question: Question, sender: &Sender) -> Result<Bytes, CodecError> {
    let sender = encode(sender)?;
    let length = u16::try_from(sender.len())
        .map_err(|_| CodecError::Encode("the sender is too long".to_owned()))?;
    let mut head = BytesMut::with_capacity(3 + sender.len());
    let kind = Question::ALL.iter().position(|kind| *kind == question);
    head.put_u8(
        kind.and_then(|kind| u8::try_from(kind).ok())
            .unwrap_or(u8::MAX),
    );
    head.put_u16(length);
    head.put_slice(&sender);
    Ok(head.freeze())
}

/// Splits a request into its kind, sender and payload.
pub(super) fn read(mut body: Bytes) -> Result<(Question, Sender, Bytes), String> {
    let Some([kind, high, low]) = body.first_chunk().copied() else {
        return Err("the node request is truncated".to_owned());
    };
    let question = Question::ALL.get(usize::from(kind)).ok_or_else(|| {
        format!("unknown node request kind {kind}; the sender runs a newer release")
    })?;
    let end = 3 + usize::from(u16::from_be_bytes([high, low]));
    if end > body.len() {
        return Err("the node request is truncated".to_owned());
    }
    let head = body.split_to(end);
    let sender =
        decode(&head[3..]).map_err(|error| format!("malformed node request header: {error}"))?;
    Ok((*question, sender, body))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_round_trips_and_malformed_ones_are_rejected() {
        let sender = Sender {
            cluster: Some("c".to_owned()),
            node: BrokerId(1),
            run: Uuid([3; 16]),
            to: Some(BrokerId(2)),
            address: "a:9093".to_owned(),
        };
        let head = write_head(Question::Change, &sender).unwrap();
        let whole: Bytes = [&head[..], b"bytes"].concat().into();
        let expected = (Question::Change, sender, Bytes::from_static(b"bytes"));
        assert_eq!(read(whole.clone()), Ok(expected));
        for length in 0..head.len() {
            assert!(read(whole.slice(..length)).is_err(), "{length} bytes");
        }
        assert!(read(Bytes::from_static(&[9, 0, 0])).is_err());
    }
}
