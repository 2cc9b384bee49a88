//! Extracts the subscribed topics from consumer metadata (`ConsumerProtocolSubscription.json`).
//!
//! Only the version and the topic list are parsed; they are the same in every version. The bytes
//! come from clients, so malformed metadata is not an error and only makes the subscription
//! unknown.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::ClassicGroup;

/// The protocol type of consumers.
pub(super) const CONSUMER: &str = "consumer";

/// The maximum number of subscribed topics tracked per group. A parsed name takes far more memory
/// than its encoding.
const TOPICS_MAX: usize = 100_000;

/// Returns the topics of all members. `None` if they are not consumers, no protocol is selected
/// yet, or some metadata cannot be parsed.
pub(super) fn topics(group: &ClassicGroup) -> Option<BTreeSet<Arc<str>>> {
    if !group.uses_consumer_protocol() {
        return None;
    }
    let mut topics = BTreeSet::new();
    for member in group.members.iter() {
        let metadata = member.metadata(group.protocol.as_deref()?)?;
        add_topics(metadata, &mut topics)?;
    }
    Some(topics)
}

/// Returns the topics in one consumer's metadata.
pub(super) fn topics_of(metadata: &bytes::Bytes) -> Option<BTreeSet<Arc<str>>> {
    let mut topics = BTreeSet::new();
    add_topics(metadata, &mut topics)?;
    Some(topics)
}

fn add_topics(mut metadata: &[u8], topics: &mut BTreeSet<Arc<str>>) -> Option<()> {
    let version = i16::from_be_bytes(take(&mut metadata)?);
    let count = i32::from_be_bytes(take(&mut metadata)?);
    if version < 0 || count < 0 {
        return None;
    }
    for _ in 0..count {
        let length = usize::try_from(i16::from_be_bytes(take(&mut metadata)?)).ok()?;
        let (name, rest) = metadata.split_at_checked(length)?;
        metadata = rest;
        let name = std::str::from_utf8(name).ok()?;
        if !topics.contains(name) {
            if topics.len() >= TOPICS_MAX {
                return None;
            }
            topics.insert(Arc::from(name));
        }
    }
    Some(())
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (taken, rest) = bytes.split_first_chunk::<N>()?;
    *bytes = rest;
    Some(*taken)
}
