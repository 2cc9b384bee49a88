//! The approximate memory of a group's parts, for `footprint` and for the types of group.

use std::sync::Arc;

/// A member, or any other record, without its strings and lists.
pub(super) const RECORD_BYTES: usize = 320;
/// An entry of a tree, or the allocation of a string.
pub(super) const ENTRY_BYTES: usize = 72;

/// Returns the size of a classic member with this client id and instance id, which its member id
/// repeats.
pub(super) fn classic_member_bytes<'a>(
    names: impl Iterator<Item = &'a Arc<str>>,
    protocols: &[(Arc<str>, bytes::Bytes)],
) -> usize {
    RECORD_BYTES + 2 * texts(names) + protocols_bytes(protocols)
}

pub(super) fn protocols_bytes(protocols: &[(Arc<str>, bytes::Bytes)]) -> usize {
    let metadata = protocols.iter().map(|(_, metadata)| metadata.len());
    texts(protocols.iter().map(|(name, _)| name)) + metadata.sum::<usize>()
}

pub(super) fn texts<'a>(texts: impl IntoIterator<Item = &'a Arc<str>>) -> usize {
    texts.into_iter().map(|text| ENTRY_BYTES + text.len()).sum()
}
