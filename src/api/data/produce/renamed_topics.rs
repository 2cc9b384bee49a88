//! Keeps producers of a deleted topic from writing to it after it was restored under another name.
//!
//! The topic keeps its id, by which Produce addresses it from version 13 on, and a producer can still
//! have that id for the old name. Invariant: a renamed topic accepts only writes that name it. While
//! one exists, brokers therefore offer only version 12 to new connections.

use crate::connection::Connection;
use milena_metadata::Image;
use milena_wire::protocol::TopicKey;
use milena_wire::protocol::produce::ProduceRequest;

/// The last version of Produce that has the names of topics.
const LAST_WITH_NAMES: i16 = 12;

/// Returns the highest version of Produce for a connection, and notes whether that has topic ids.
pub(crate) fn offer_version(image: &Image, connection: &Connection, supported: i16) -> i16 {
    let has_ids = image.deleted.renamed().is_empty();
    connection.may_produce_by_id.set(has_ids);
    if has_ids { supported } else { LAST_WITH_NAMES }
}

pub(super) fn is_renamed_id(image: &Image, key: &TopicKey) -> bool {
    matches!(key, TopicKey::Id(id) if image.deleted.renamed().contains(id))
}

/// Whether the connection must be closed, so that its client learns of the lower version.
pub(super) fn needs_new_version(
    image: &Image,
    connection: &Connection,
    request: &ProduceRequest,
) -> bool {
    connection.may_produce_by_id.get() && request.topics().any(|(key, _)| is_renamed_id(image, key))
}
