//! The envelope of requests between nodes: the request kind, the sender and recipient, and the
//! payload. It is carried in a Milena-specific request on the controller listener
//! (`api::controller_listener`).
//!
//! Raft and controller payloads have their own versions; any other change needs a new version of
//! the request. Invariant: every valid request identifies its sender and its intended recipient.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use crate::timeouts::Timeouts;
use milena_wire::codec::{CodecError, decode, encode};
use milena_wire::model::{BrokerId, ClusterId, Uuid};

/// The kind of a request between nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RequestKind {
    /// Returns the node's [`Introduction`].
    Introduce,
    /// A Raft request (`quorum::raft`).
    Raft,
    /// A controller request (`controller_messages`).
    Controller,
    /// Returns a `QuorumDescription`.
    Describe,
    /// Like [`RequestKind::Controller`], for heartbeats, which the controller parks.
    Heartbeat,
    /// A membership change (`ChangeMember`).
    Membership,
    /// An observer's long poll, which returns the next Raft request for it.
    ObserverPoll,
    /// Reports the highest feature levels that the sender supports.
    Features,
    /// Returns the node's version as text.
    Version,
    /// Returns the problems of a dedicated controller as JSON.
    Problems,
}

impl RequestKind {
    /// All kinds, indexed by their number on the wire.
    const ALL: [RequestKind; 10] = [
        RequestKind::Introduce,
        RequestKind::Raft,
        RequestKind::Controller,
        RequestKind::Describe,
        RequestKind::Heartbeat,
        RequestKind::Membership,
        RequestKind::ObserverPoll,
        RequestKind::Features,
        RequestKind::Version,
        RequestKind::Problems,
    ];
}

/// Larger Raft messages use their own connection, so that they do not delay votes.
const SMALL_BYTES_MAX: usize = 64 << 10;

/// The kind of traffic that a connection carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Purpose {
    Votes,
    LargeEntries,
    Changes,
    Fetches,
    /// The controller parks heartbeats, and detects this broker's exit when the connection closes.
    Heartbeats,
}

impl Purpose {
    pub(super) fn of(request_kind: RequestKind, bytes: usize) -> Purpose {
        match request_kind {
            RequestKind::Introduce
            | RequestKind::Describe
            | RequestKind::Features
            | RequestKind::Version
            | RequestKind::Problems => Purpose::Votes,
            RequestKind::Raft if bytes <= SMALL_BYTES_MAX => Purpose::Votes,
            RequestKind::Raft => Purpose::LargeEntries,
            RequestKind::Controller | RequestKind::Membership => Purpose::Changes,
            RequestKind::ObserverPoll => Purpose::Fetches,
            RequestKind::Heartbeat => Purpose::Heartbeats,
        }
    }

    /// Returns the current timeout of a request.
    pub(super) fn request_timeout(self, timeouts: &Timeouts) -> Duration {
        let seconds = match self {
            Purpose::Votes => return timeouts.request(),
            Purpose::LargeEntries => 60,
            Purpose::Changes => 30,
            Purpose::Fetches => 3,
            Purpose::Heartbeats => 5,
        };
        timeouts.extend(Duration::from_secs(seconds), 4)
    }

    /// Returns how long a connection may stall within a message, or after a timeout. It is short
    /// where the messages fit into the buffer of a socket.
    pub(super) fn stall_timeout(self) -> Duration {
        match self {
            Purpose::Votes | Purpose::Heartbeats => Duration::from_millis(500),
            Purpose::LargeEntries | Purpose::Changes | Purpose::Fetches => Duration::from_secs(5),
        }
    }
}

/// The sender and the intended recipient of a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Sender {
    /// The sender's cluster, once it has joined one.
    pub(super) cluster: Option<ClusterId>,
    pub(super) node: BrokerId,
    /// Identifies this start of the sender's process.
    pub(super) incarnation_id: Uuid,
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
    pub(super) incarnation_id: Uuid,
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
pub(super) fn write_head(request_kind: RequestKind, sender: &Sender) -> Result<Bytes, CodecError> {
    let sender = encode(sender)?;
    let length = u16::try_from(sender.len())
        .map_err(|_| CodecError::Encode("the sender is too long".to_owned()))?;
    let mut head = BytesMut::with_capacity(3 + sender.len());
    let kind = RequestKind::ALL
        .iter()
        .position(|kind| *kind == request_kind);
    head.put_u8(
        kind.and_then(|kind| u8::try_from(kind).ok())
            .unwrap_or(u8::MAX),
    );
    head.put_u16(length);
    head.put_slice(&sender);
    Ok(head.freeze())
}

/// Splits a request into its kind, sender and payload.
pub(super) fn read(mut body: Bytes) -> Result<(RequestKind, Sender, Bytes), String> {
    let Some([kind, high, low]) = body.first_chunk().copied() else {
        return Err("the node request is truncated".to_owned());
    };
    let request_kind = RequestKind::ALL.get(usize::from(kind)).ok_or_else(|| {
        format!("unknown node request kind {kind}; the sender runs a newer release")
    })?;
    let end = 3 + usize::from(u16::from_be_bytes([high, low]));
    if end > body.len() {
        return Err("the node request is truncated".to_owned());
    }
    let head = body.split_to(end);
    let sender =
        decode(&head[3..]).map_err(|error| format!("malformed node request header: {error}"))?;
    Ok((*request_kind, sender, body))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_round_trips_and_malformed_ones_are_rejected() {
        let sender = Sender {
            cluster: Some("c".to_owned()),
            node: BrokerId(1),
            incarnation_id: Uuid([3; 16]),
            to: Some(BrokerId(2)),
            address: "a:9093".to_owned(),
        };
        let head = write_head(RequestKind::Controller, &sender).unwrap();
        let whole: Bytes = [&head[..], b"bytes"].concat().into();
        let expected = (
            RequestKind::Controller,
            sender,
            Bytes::from_static(b"bytes"),
        );
        assert_eq!(read(whole.clone()), Ok(expected));
        for length in 0..head.len() {
            assert!(read(whole.slice(..length)).is_err(), "{length} bytes");
        }
        assert!(read(Bytes::from_static(&[9, 0, 0])).is_err());
    }
}
