//! Kafka's wire protocol, except for the record batches inside it.
//!
//! Owns request and response headers, the message bodies (through [`messages`]), and hand-written
//! codecs for the two hot requests, [`produce`] and [`fetch`]. It performs no I/O. Called by `api`,
//! `net::connector`, the replica fetchers and the clients; `net` writes [`Response`]s without
//! parsing them. Invariant: a length or count from a frame is checked against the available bytes
//! before anything is allocated for it.

pub mod api_key;
pub mod consumer_offsets;
pub mod consumer_protocol;
mod error;
pub mod explanation;
pub mod fetch;
mod frame;
pub mod kafka_metadata;
pub mod messages;
mod outbound;
pub mod produce;
mod reader;
mod request_size;
mod response;
#[doc(hidden)]
pub mod share_fetch;
#[doc(hidden)]
pub mod share_group_state;
mod streams_describe;
mod topics;
pub mod transaction_state;
mod unregister_controller;
mod writer;

pub use error::ProtocolError;
pub use frame::{
    RequestHead, api_name, decode_body, encode_response, parse_request, supported_versions,
};
#[doc(hidden)]
pub use outbound::encode_request_body;
pub use outbound::{
    decode_answer, decode_response, encode_body, encode_request, encode_request_head,
    split_response,
};
pub use reader::{ARRAY_ELEMENTS_MAX, STRING_BYTES_MAX, TAGGED_FIELDS_MAX};
#[doc(hidden)]
pub use request_size::{ELEMENT_BYTES, count_elements};
pub use response::{FileRange, RangeSource, Response, Segment};

use bytes::Bytes;
use messages::StrBytes;

use crate::model::{BrokerId, LeaderEpoch, TopicId};

/// How a request names a topic: older versions by name, newer ones by id (KIP-516).
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum TopicKey {
    /// By name: Produce up to version 12, Fetch up to 12.
    Name(StrBytes),
    /// By id: Produce from version 13, Fetch from 13.
    Id(TopicId),
}

/// The address of a broker to which a client is redirected (KIP-951).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeEndpoint {
    /// The broker id.
    pub node_id: BrokerId,
    /// The advertised host of the listener on which the request arrived.
    pub host: String,
    /// The advertised port of that listener.
    pub port: i32,
    /// The broker's rack, if it has one.
    pub rack: Option<String>,
}

/// The current leader of a partition, returned with a leadership error (KIP-951).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CurrentLeader {
    /// The leader, [`BrokerId::NONE`] if there is none.
    pub leader_id: BrokerId,
    /// The leader epoch, or [`LeaderEpoch::NONE`] if unknown.
    pub leader_epoch: LeaderEpoch,
}

/// A record of an internal topic, as the log stores it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EncodedRecord {
    /// The record type id and the key fields.
    pub key: Bytes,
    /// Version and fields; `None` for a tombstone.
    pub value: Option<Bytes>,
}

#[cfg(test)]
mod tests;
